//! An upgrade on PostgreSQL from release 0.1.4.

extern crate postgres_0_1_4 as released;

mod database;
