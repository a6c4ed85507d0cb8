//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod closing;
mod oracle;

mod crash;
mod damage;
mod directory;
mod files;
mod full_disk;
mod hostile;
mod laws;
mod log;
mod restart;
mod scrub;
mod simulated;
mod space;
