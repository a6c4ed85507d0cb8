//! Tests that cover several replication styles.

mod files;
mod leaders_driver;
mod leaders_wire;
mod uptime;
