"""The admin client, with one module for each subject, such as `topics`, `configs` or `acls`.

Each of those modules has a mixin with the public calls, and `api.Admin` combines the mixins.
The module `blocking` is generated from `api.Admin`.

A call only builds its request and reads the response. `calls` sends the requests and retries them,
`routes` finds the node for each item, and `progress` tracks which items are done. Begin with
`calls`.

`acl_mistakes`, `data_loss` and `readers` produce warnings for the command line and the console.
"""
