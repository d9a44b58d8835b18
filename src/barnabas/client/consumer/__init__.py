"""The consumer: an engine on an event loop in its own thread, with an asyncio and a blocking API.

Networking, group membership and prefetching run in the engine's thread, so heartbeats never wait for
the application. Records are decoded in the application's thread, when it asks for them.
"""
