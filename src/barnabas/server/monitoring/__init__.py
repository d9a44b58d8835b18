"""Metrics, health checks, state dumps and log levels."""
