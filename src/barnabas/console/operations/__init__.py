"""The handlers of the console's API, with one module for each subject.

Each module defines the bodies of its requests as `Struct`s, and a class whose `operations` lists
the handlers.
"""
