//! The directory that each release's program wrote; see `tests/stored-data/run_examples.py`.

use std::process::Stdio;

use quorate_cqrs::sqlite::rusqlite::Connection;
use quorate_test_support::releases;

use crate::{assert_audited, orders, outcome};

#[tokio::test]
async fn a_released_inbox_drops_repeats_and_the_queued_order_is_charged() {
    for data in releases::since("82db914") {
        let data = &data.path().join("orders");
        let sum = |file, query| {
            Connection::open(data.join(file))
                .unwrap()
                .query_row(query, (), |row| row.get::<_, u32>(0))
                .unwrap()
        };
        assert_eq!(sum("payments.db", "SELECT count(*) FROM quorate_inbox_v1"), 3);
        let output = outcome(orders("run", data).stdin(Stdio::null())).await.unwrap();
        assert_eq!(output.matches("duplicate").count(), 3, "{output}");
        assert_eq!(sum("payments.db", "SELECT sum(cents) FROM charges"), 1000);
        assert_eq!(sum("customers.db", "SELECT paid_cents FROM customers WHERE name = 'ada'"), 1000);
        assert_audited(&outcome(&mut orders("audit", data)).await.unwrap(), 4, 0);
    }
}

#[tokio::test]
async fn a_released_view_resumes_after_its_checkpoint() {
    for data in releases::since("82db914") {
        let data = &data.path().join("orders");
        let view = Connection::open(data.join("orders.db")).unwrap();
        let number = |query| view.query_row(query, (), |row| row.get::<_, u32>(0)).unwrap();
        assert_eq!(number("SELECT position FROM quorate_checkpoints_v1"), 6);
        // A rebuild would undo this.
        view.execute_batch("UPDATE orders SET cents = cents + 1").unwrap();
        outcome(orders("run orders-view", data).stdin(Stdio::null())).await.unwrap();
        assert_eq!(number("SELECT sum(cents) FROM orders"), 1003);
    }
}
