"""From bytes to requests, and from responses to bytes: frames, their order, memory and times."""
