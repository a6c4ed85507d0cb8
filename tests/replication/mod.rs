//! Tests that cover several replication styles.

mod files;
mod leaders_driver;
mod uptime;
