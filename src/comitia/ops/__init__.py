"""Operations on whole clusters, as libraries: bootstrap, membership, backup, rescue, migration."""
