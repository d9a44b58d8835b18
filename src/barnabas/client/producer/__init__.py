"""The producer: a pure core (accumulator, partitioners, sequences, transactions), a sender on an event
loop, and an asyncio and a blocking API.
"""
