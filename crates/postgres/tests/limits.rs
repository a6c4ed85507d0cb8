//! Topics at their size limits.

use futures_util::future::{join_all, try_join_all};
use quorate_postgres::Postgres;
use quorate_postgres::messaging::settings::{GroupConfig, Overflow, TopicConfig};
use quorate_postgres::messaging::{Error, Message, Queue, Topic};
use quorate_test_support::postgres::Server;
use sqlx::{PgConnection, PgPool};

use crate::load::{backup, reads};
use crate::{count, execute, start, until};

const HELD: &str = "SELECT count(*) FROM quorate.messages";

/// A full topic, whose group `readers` has yet to receive its delayed messages.
struct Delayed {
    _server: Server,
    pool: PgPool,
    postgres: Postgres,
    topic: Topic<u32>,
}

impl Delayed {
    async fn new(messages: u32) -> Self {
        let (_server, pool, postgres) = start().await;
        let topic = Topic::open_with(postgres.broker(), "log", limited(messages.into())).await.unwrap();
        topic.attach_group("readers").await.unwrap();
        let fill = "
            WITH m AS (
              INSERT INTO quorate.messages (seq, published_at, due_at, topic, size, subject, body)
              SELECT nextval('quorate.numbers_1'), 0, 9e18, 1, 1, 's', '7' FROM generate_series(1, $1) RETURNING seq, due_at)
            INSERT INTO quorate.deliveries (group_id, seq, visible_at) SELECT 1, seq, due_at FROM m";
        sqlx::query(fill).bind(i64::from(messages)).execute(&pool).await.unwrap();
        execute(&pool, "SELECT setval('quorate.credit_1', 0)").await;
        Self { _server, pool, postgres, topic }
    }

    /// Returns how much the publish has read.
    async fn publish(&self, is_accepted: bool) -> i64 {
        let call = async |sql: &mut PgConnection| match self
            .postgres
            .publish(sql, &self.topic, Message::new(1))
            .await
        {
            Ok(_) => assert!(is_accepted),
            Err(error) => assert!(!is_accepted && matches!(error, Error::Full { .. }), "{error}"),
        };
        reads(&self.pool, call).await
    }

    async fn make_due(&self, seq: i64) {
        let update = "
            WITH m AS (UPDATE quorate.messages SET due_at = 1 WHERE seq = $1),
            p AS (UPDATE quorate.passed_messages SET due_at = 1 WHERE seq = $1)
            UPDATE quorate.deliveries SET visible_at = 1 WHERE seq = $1";
        sqlx::query(update).bind(seq).execute(&self.pool).await.unwrap();
    }

    async fn acknowledge(&self, seq: i64) {
        self.make_due(seq).await;
        let delete = sqlx::query("DELETE FROM quorate.deliveries WHERE seq = $1").bind(seq);
        assert_eq!(delete.execute(&self.pool).await.unwrap().rows_affected(), 1);
    }

    async fn until_passed(&self) {
        let passed = "SELECT count(*) FROM quorate.clean(), quorate.usage(1) u
            WHERE u.search_from > (SELECT max(seq) FROM quorate.messages WHERE due_at IS NOT NULL)";
        until(&self.pool, passed).await;
    }
}

fn limited(messages_max: u64) -> TopicConfig {
    let mut storage = TopicConfig::default();
    storage.messages_max = messages_max;
    storage
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_publish_at_the_limit_reads_little_also_beside_a_backup_and_after_the_limit_is_lowered() {
    let (_server, pool, postgres) = start().await;
    let open = async |messages_max, overflow| {
        let mut storage = TopicConfig::default();
        (storage.messages_max, storage.overflow) = (messages_max, overflow);
        Topic::<u32>::open_with(postgres.broker(), "log", storage).await.unwrap()
    };
    let topic = open(100_000, Overflow::Reject).await;
    let fill = "
        INSERT INTO quorate.messages (seq, published_at, topic, size, subject, body)
        SELECT nextval('quorate.numbers_1'), 0, 1, 1, 's', '7' FROM generate_series(1, 100000);
        SELECT setval('quorate.credit_1', 0)";
    execute(&pool, fill).await;
    let _backup = backup(&pool).await;
    let publish = async || {
        reads(&pool, async |sql| _ = postgres.publish(sql, &topic, Message::new(1)).await.unwrap()).await
    };
    let read = publish().await;
    assert!(read < 5_000 && count(&pool, HELD).await == 99_001, "{read}");

    open(50_000, Overflow::Reject).await;
    while count(&pool, HELD).await > 50_000 {
        let read = publish().await;
        assert!(read < 100_000, "{read}");
    }
    until(&pool, "SELECT count(*) FROM quorate.clean(), quorate.usage(1) u WHERE u.first_seq = (SELECT min(seq) FROM quorate.messages)").await;
    open(count(&pool, HELD).await as u64, Overflow::DropOldest).await;
    let read = publish().await;
    assert!(read < 5_000, "{read}");

    let topic = open(count(&pool, HELD).await as u64, Overflow::Reject).await;
    topic.group_with("slow", GroupConfig::default()).await.unwrap();
    let rejected = async |sql: &mut PgConnection| {
        assert!(matches!(postgres.publish(sql, &topic, Message::new(1)).await, Err(Error::Full { .. })));
    };
    let read = reads(&pool, rejected).await;
    assert!(read < 5_000, "{read}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrent_publishers_drop_the_excess_of_a_lowered_limit_once() {
    let (_server, pool, postgres) = start().await;
    let open = async |messages_max| {
        let mut storage = TopicConfig::default();
        (storage.messages_max, storage.overflow) = (messages_max, Overflow::DropOldest);
        Topic::<u32>::open_with(postgres.broker(), "log", storage).await.unwrap()
    };
    let topic = open(3_000).await;
    topic.attach_group("readers").await.unwrap();
    try_join_all((0..3_000).map(|body| topic.publish(Message::new(body)))).await.unwrap();
    open(2_000).await;
    let mut transactions = try_join_all((0..3).map(|_| pool.begin())).await.unwrap();
    for transaction in &mut transactions {
        postgres.publish(transaction, &topic, Message::new(1)).await.unwrap();
    }
    try_join_all(transactions.into_iter().map(|transaction| transaction.commit())).await.unwrap();
    let held = count(&pool, HELD).await;
    assert!((1_950..=2_000).contains(&held), "{held}");

    // This caller has read the usage before those commits.
    let late =
        "SELECT FROM quorate.topics t, quorate.make_room(t, 1001, -1000000000, '{3000,0}', true, NULL, 0)";
    execute(&pool, late).await;
    assert!(count(&pool, HELD).await >= 1_950);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_publish_reads_little_behind_many_delayed_messages() {
    let full = Delayed::new(30_000).await;
    full.until_passed().await;
    // One that is due and has yet to be delivered keeps no other message.
    full.make_due(4_000).await;
    for seq in [25_000, 5_000, 30_001, 30_002] {
        let refused = full.publish(false).await;
        full.acknowledge(seq).await;
        let accepted = full.publish(true).await;
        assert!(refused < 200 && accepted < 200, "{refused}, {accepted}");
    }
    assert_eq!(count(&full.pool, HELD).await, 30_000);
    let forgotten =
        "SELECT (count(*) = 29998)::integer::bigint FROM quorate.clean(), quorate.passed_messages";
    until(&full.pool, forgotten).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_publish_finds_room_behind_delayed_messages_before_the_cleaning_has_passed_them() {
    let full = Delayed::new(50_000).await;
    let mut cleaning = full.pool.begin().await.unwrap();
    sqlx::query("SELECT pg_advisory_xact_lock(quorate.topic_locks(), -1)")
        .execute(&mut *cleaning)
        .await
        .unwrap();
    // A batch keeps its order, and only the message for which there is no room is refused.
    for seq in [15_000, 45_000] {
        full.acknowledge(seq).await;
    }
    let results = join_all((0..3).map(|body| full.topic.publish(Message::new(body)))).await;
    let sequences = Vec::from_iter(results.iter().map(|result| result.as_ref().ok().map(|it| it.sequence)));
    assert_eq!(sequences, [Some(50_001), Some(50_002), None]);
    assert_eq!(count(&full.pool, HELD).await, 50_000);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_purge_or_a_groups_deletion_makes_room_of_delayed_messages_at_once() {
    for deletes in [false, true] {
        let full = Delayed::new(3_000).await;
        full.until_passed().await;
        let group = full.topic.attach_group("readers").await.unwrap();
        if deletes {
            group.delete().await.unwrap();
        } else {
            group.purge().await.unwrap();
        }
        full.publish(true).await;
        assert_eq!(count(&full.pool, "SELECT count(*) FROM quorate.messages WHERE seq = 1").await, 0);
        full.postgres.broker().delete_topic("log").await.unwrap();
        let empty = "SELECT 1 - count(seq) FROM quorate.clean() LEFT JOIN quorate.passed_messages ON true";
        until(&full.pool, empty).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_message_that_commits_behind_the_passed_ones_is_removed_too() {
    let full = Delayed::new(3_000).await;
    execute(
        &full.pool,
        "DELETE FROM quorate.messages WHERE seq = 7; DELETE FROM quorate.deliveries WHERE seq = 7",
    )
    .await;
    full.until_passed().await;
    let late = "INSERT INTO quorate.messages (seq, published_at, topic, size, subject, body) VALUES (7, 0, 1, 1, 's', '7')";
    execute(&full.pool, late).await;
    full.publish(true).await;
    full.publish(false).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_search_counts_the_room_that_another_publisher_has_made_since_the_usage_was_read() {
    let full = Delayed::new(3_000).await;
    full.until_passed().await;
    let search = "SELECT r.count FROM quorate.topics t, quorate.make_room(t, 1, -1000000000, '{3001,0}', true, '{0,0}', 3001) r";
    assert_eq!(count(&full.pool, search).await, 1);
    full.make_due(1).await;
    assert_eq!(count(&full.pool, search).await, 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_publish_reads_little_behind_one_delayed_message_beside_a_backup() {
    let full = Delayed::new(1).await;
    let _backup = backup(&full.pool).await;
    let traffic = "
        INSERT INTO quorate.messages (seq, published_at, topic, size, subject, body)
        SELECT nextval('quorate.numbers_1'), 0, 1, 1, 's', '7' FROM generate_series(1, 5000);
        DELETE FROM quorate.messages WHERE seq BETWEEN 2 AND 5000";
    execute(&full.pool, traffic).await;
    until(&full.pool, "SELECT count(*) FROM quorate.clean(), quorate.usage(1) u WHERE u.search_from > 5000")
        .await;
    let read = full.publish(false).await;
    assert!(read < 200, "{read}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_rows_of_passed_messages_that_are_removed_early_go_when_due_or_with_their_topic() {
    let full = Delayed::new(3_000).await;
    full.until_passed().await;
    execute(&full.pool, "DELETE FROM quorate.messages; DELETE FROM quorate.deliveries").await;
    until(&full.pool, "SELECT 1 - count(id) FROM quorate.clean() LEFT JOIN quorate.usage_changes ON true")
        .await;
    full.make_due(1).await;
    until(&full.pool, "SELECT 3000 - count(*) FROM quorate.clean(), quorate.passed_messages").await;
    full.postgres.broker().delete_topic("log").await.unwrap();
    until(&full.pool, "SELECT 1 - count(seq) FROM quorate.clean() LEFT JOIN quorate.passed_messages ON true")
        .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_old_snapshot_gives_a_full_topic_no_credit() {
    let (_server, pool, postgres) = start().await;
    let topic = Topic::<u32>::open_with(postgres.broker(), "log", limited(4_096)).await.unwrap();
    topic.attach_group("readers").await.unwrap();
    let mut old = backup(&pool).await;
    fill(&pool, 4_096, 1, true).await;
    sqlx::query("SELECT pg_sleep(0.1)").execute(&mut *old).await.unwrap();
    postgres.publish(&mut old, &topic, Message::new(1)).await.unwrap();
    old.rollback().await.unwrap();
    assert!(matches!(topic.publish(Message::new(1)).await, Err(Error::Full { .. })));
}

/// Adds messages of `size` bytes to the first topic. With `is_needed`, its first group has yet to receive
/// them.
async fn fill(pool: &PgPool, messages: i32, size: i32, is_needed: bool) {
    let fill = "
        WITH m AS (
          INSERT INTO quorate.messages (seq, published_at, topic, size, subject, body)
          SELECT nextval('quorate.numbers_1'), 0, 1, $2, 's', '7' FROM generate_series(1, $1) RETURNING seq)
        INSERT INTO quorate.deliveries (group_id, seq, visible_at) SELECT 1, seq, 0 FROM m WHERE $3";
    sqlx::query(fill).bind(messages).bind(size).bind(is_needed).execute(pool).await.unwrap();
    execute(pool, "SELECT setval('quorate.credit_1', 0)").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn two_publishers_that_would_choose_different_messages_remove_the_excess_once() {
    let (_server, pool, postgres) = start().await;
    let topic = Topic::<u32>::open_with(postgres.broker(), "log", limited(2_000)).await.unwrap();
    topic.attach_group("readers").await.unwrap();
    fill(&pool, 1_900, 1, true).await;
    execute(&pool, "UPDATE quorate.deliveries SET attempt = 1").await;
    fill(&pool, 2_000, 1, false).await;
    let mut first = pool.begin().await.unwrap();
    postgres.publish(&mut first, &topic, Message::new(1)).await.unwrap();
    execute(&pool, "DELETE FROM quorate.deliveries WHERE seq <= 1900").await;
    topic.publish(Message::new(2)).await.unwrap();
    first.commit().await.unwrap();
    let held = count(&pool, HELD).await;
    assert!((1_900..=2_000).contains(&held), "{held}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn many_removals_that_free_too_little_do_not_let_a_message_in() {
    let (_server, pool, postgres) = start().await;
    let mut storage = TopicConfig::default();
    storage.bytes_max = 2_000_000;
    let topic = Topic::<String>::open_with(postgres.broker(), "log", storage).await.unwrap();
    topic.attach_group("readers").await.unwrap();
    fill(&pool, 10_001, 1, false).await;
    fill(&pool, 1_980, 1_000, true).await;
    let publish = async || topic.publish(Message::new("x".repeat(100_000))).await;

    let mut other = pool.begin().await.unwrap();
    sqlx::query("DELETE FROM quorate.messages WHERE size = 1").execute(&mut *other).await.unwrap();
    assert!(matches!(publish().await, Err(Error::Full { .. })));
    other.rollback().await.unwrap();
    assert!(matches!(publish().await, Err(Error::Full { .. })));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn room_whose_removal_is_rolled_back_is_not_spent() {
    let (_server, pool, postgres) = start().await;
    let topic = Topic::<u32>::open_with(postgres.broker(), "log", limited(640)).await.unwrap();
    try_join_all((0..640).map(|body| topic.publish(Message::new(body)))).await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    for body in 0..2 {
        postgres.publish(&mut transaction, &topic, Message::new(body)).await.unwrap();
    }
    transaction.rollback().await.unwrap();
    for body in 0..20 {
        topic.publish(Message::new(body)).await.unwrap();
        assert!(count(&pool, HELD).await <= 640);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn room_whose_acknowledgement_is_rolled_back_is_not_spent() {
    let (_server, pool, postgres) = start().await;
    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    try_join_all((0..4).map(|job| queue.send(job))).await.unwrap();
    let limit = "UPDATE quorate.topics SET settings = settings || '{\"messages_max\": 4}'; SELECT setval('quorate.credit_1', 0)";
    execute(&pool, limit).await;
    let mut consumer = queue.consumer();
    let mut transaction = pool.begin().await.unwrap();
    for _ in 0..3 {
        postgres.ack(&mut transaction, &consumer.receive().await.unwrap()).await.unwrap();
    }
    postgres.publish(&mut transaction, queue.topic(), Message::new(4)).await.unwrap();
    transaction.rollback().await.unwrap();
    assert!(matches!(queue.send(5).await, Err(Error::Full { .. })));
}
