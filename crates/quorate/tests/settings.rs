//! Settings, secrets and addresses.
