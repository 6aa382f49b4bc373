"""The torture of MariaDB and MySQL servers under the controllers of `comitia mysql`."""
