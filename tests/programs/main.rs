//! The programs of the last release's pages. `.ci/programs` extracts them, and builds this file.

mod recipes;

include!(concat!(env!("QUORATE_PROGRAMS"), "/pages.rs"));
