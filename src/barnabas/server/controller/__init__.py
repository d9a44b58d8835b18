"""The node's side of the controller: registration, and changes of topics and configs."""
