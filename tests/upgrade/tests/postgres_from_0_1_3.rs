//! An upgrade on PostgreSQL from release 0.1.3.

extern crate postgres_0_1_3 as released;

mod database;
