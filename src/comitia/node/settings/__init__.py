"""The declarations of the settings of a node, of which `node.config.Config` consists."""
