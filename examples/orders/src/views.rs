//! The two read models. Applying an event twice would add a row to one and inflate a sum in the other.

use quorate_cqrs::sqlite::{Database, View};

use crate::order::{Order, OrderEvent};

/// A view with one table. The table, the view and its database file share the name.
pub(crate) struct ReadModel {
    pub(crate) name: &'static str,
    pub(crate) view: fn(&Database) -> View,
}

pub(crate) const ORDERS: ReadModel = ReadModel { name: "orders", view: orders };
pub(crate) const CUSTOMERS: ReadModel = ReadModel { name: "customers", view: customers };

/// The status of each order.
fn orders(database: &Database) -> View {
    let schema = "
        DROP TABLE IF EXISTS orders;
        CREATE TABLE orders (id TEXT, customer TEXT, cents INTEGER, paid INTEGER);
        CREATE INDEX orders_by_id ON orders (id)";
    View::new(database, ORDERS.name, schema).on::<Order>(|sql, commit, event| {
        let id = commit.stream().id();
        match event {
            OrderEvent::Placed { customer, cents } => {
                sql.execute("INSERT INTO orders VALUES (?1, ?2, ?3, FALSE)", (id, customer, cents))?
            }
            OrderEvent::Paid { .. } => sql.execute("UPDATE orders SET paid = TRUE WHERE id = ?1", [id])?,
        };
        Ok(())
    })
}

/// What each customer has ordered and paid.
fn customers(database: &Database) -> View {
    let schema = "
        DROP TABLE IF EXISTS customers;
        CREATE TABLE customers (name TEXT PRIMARY KEY, ordered_cents INTEGER, paid_cents INTEGER)";
    let add = "
        INSERT INTO customers VALUES (?1, ?2, ?3)
        ON CONFLICT DO UPDATE SET ordered_cents = ordered_cents + ?2, paid_cents = paid_cents + ?3";
    View::new(database, CUSTOMERS.name, schema).on::<Order>(|sql, _, event| {
        match event {
            OrderEvent::Placed { customer, cents } => sql.execute(add, (customer, cents, 0))?,
            OrderEvent::Paid { customer, cents } => sql.execute(add, (customer, 0, cents))?,
        };
        Ok(())
    })
}
