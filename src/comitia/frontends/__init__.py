"""Front doors, one folder each, and the choice of the service for each protocol."""
