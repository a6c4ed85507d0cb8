//! Reads and checks the secrets of a cluster.
