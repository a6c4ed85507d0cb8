//! An upgrade on PostgreSQL from release 0.1.2.

extern crate postgres_0_1_2 as released;

mod database;
