"""The SQL source and sink, on SQLAlchemy, with the settings of the JDBC connectors."""
