//! Compares the facts that the members of a cluster must agree on.
