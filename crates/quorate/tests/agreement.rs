//! Members compare what they must agree on.
