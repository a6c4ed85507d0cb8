//! The broker, and its calls in the user's transactions.

use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_core::Outcome;
use quorate_core::internal::with_sources;
use quorate_postgres::messaging::conformance::Suite;
use quorate_postgres::messaging::settings::{GroupConfig, Order, Overflow, TopicConfig};
use quorate_postgres::messaging::{Consumer, Error, Message, Queue, Topic};
use quorate_postgres::{Handle, Postgres};
use quorate_test_support::postgres::Server;
use sqlx::{AssertSqlSafe, PgPool};
use tokio::time::timeout;

use crate::{MOMENT, config, count, execute, soon, start, until};

async fn conforms(postgres: &Postgres) {
    let failures = Suite::prepare(postgres.broker()).await.unwrap().run().await;
    assert!(failures.is_empty(), "{failures:#?}");
}

pub(crate) async fn take(consumer: &mut Consumer<u32>) -> u32 {
    let delivery = soon(consumer.receive()).await.unwrap();
    let body = delivery.body;
    delivery.ack().await.map(|()| body).unwrap()
}

async fn ordered(postgres: &Postgres) -> Queue<u32> {
    let mut delivery = GroupConfig::default();
    delivery.order = Order::PerKey;
    Queue::open_with(postgres.broker(), "jobs", TopicConfig::default(), delivery).await.unwrap()
}

fn code(error: &Error) -> Option<String> {
    let Error::Unavailable { source, .. } = error else { return None };
    source.downcast_ref::<quorate_postgres::Error>()?.code()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn it_conforms() {
    let (_server, _, postgres) = start().await;
    conforms(&postgres).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn it_conforms_behind_a_transaction_pooler_with_serializable_as_the_default() {
    let mut server = Server::with_options("-c fsync=off -c default_transaction_isolation=serializable");
    let pool = PgPool::connect(&server.pooler()).await.unwrap();
    conforms(&Postgres::open_with(&pool, config(|it| it.schema = "Pooled-1".into())).await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_leases_count_towards_the_pending_limit() {
    let (_server, pool, postgres) = start().await;
    let mut delivery = GroupConfig::default();
    delivery.pending_max = 1;
    let queue =
        Queue::<u32>::open_with(postgres.broker(), "jobs", TopicConfig::default(), delivery).await.unwrap();
    try_join_all((1..=3).map(|job| queue.send(job))).await.unwrap();
    let mut consumer = queue.consumer();
    // The retry is due sooner than a lease would end.
    soon(consumer.receive()).await.unwrap().nack_after(Duration::from_secs(25)).await.unwrap();
    let second = soon(consumer.receive()).await.unwrap();
    assert_eq!(second.body, 2);
    execute(&pool, "UPDATE quorate.deliveries SET visible_at = 0 WHERE seq = 1").await;
    assert!(timeout(2 * MOMENT, consumer.receive()).await.is_err());
    second.ack().await.unwrap();
    assert_eq!([take(&mut consumer).await, take(&mut consumer).await], [1, 3]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_rollback_leaves_no_trace_and_a_late_commit_is_delivered() {
    let (_server, pool, postgres) = start().await;
    let queue = ordered(&postgres).await;
    let (mut consumer, message) = (queue.consumer(), |body| Message::new(body).with_id("one"));
    let mut rolled_back = pool.begin().await.unwrap();
    postgres.publish(&mut rolled_back, queue.topic(), message(0)).await.unwrap();
    rolled_back.rollback().await.unwrap();
    assert_eq!(count(&pool, "SELECT count(*) FROM (SELECT seq FROM quorate.messages UNION SELECT seq FROM quorate.message_ids) s").await, 0);

    let mut late = pool.begin().await.unwrap();
    assert!(!postgres.publish(&mut late, queue.topic(), message(1)).await.unwrap().duplicate);
    // The repeat waits for the open transaction, and holds up no other message.
    let others = async {
        try_join_all((2..5).map(|body| queue.send(body))).await.unwrap();
        for _ in 2..5 {
            assert!(take(&mut consumer).await > 1);
        }
        postgres.commit(late).await.unwrap();
    };
    assert!(tokio::join!(queue.publish(message(9)), others).0.unwrap().duplicate);
    assert_eq!(take(&mut consumer).await, 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_acknowledgement_commits_with_its_transaction_even_after_the_lease() {
    let (_server, pool, postgres) = start().await;
    let (queue, mut delivery) = (ordered(&postgres).await, GroupConfig::default());
    for body in 1..=2 {
        queue.publish(Message::new(body).with_key("k")).await.unwrap();
    }
    let first = queue.consumer().receive().await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    postgres.ack(&mut transaction, &first).await.unwrap();
    transaction.rollback().await.unwrap();
    assert_eq!(queue.group().stats().await.unwrap().lag, 2);

    // The lease ends while its acknowledgement is uncommitted.
    execute(&pool, "UPDATE quorate.deliveries SET visible_at = 0 WHERE attempt > 0").await;
    (delivery.order, delivery.visibility_timeout) = (Order::PerKey, 6 * MOMENT);
    Queue::<u32>::open_with(postgres.broker(), "jobs", TopicConfig::default(), delivery).await.unwrap();
    let (second, mut rival) = (queue.consumer().receive().await.unwrap(), queue.consumer());
    let mut transaction = pool.begin().await.unwrap();
    assert!(matches!(postgres.ack(&mut transaction, &first).await, Err(Error::LeaseLost { sequence: 1 })));
    postgres.ack(&mut transaction, &second).await.unwrap();
    assert!(timeout(8 * MOMENT, rival.receive()).await.is_err());
    postgres.commit(transaction).await.unwrap();
    assert_eq!(take(&mut rival).await, 2);

    let other = Postgres::open_with(&pool, config(|it| it.schema = "other".into())).await.unwrap();
    assert!(matches!(
        other.ack(&mut pool.begin().await.unwrap(), &second).await,
        Err(Error::Invalid { field: "delivery", .. })
    ));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_old_snapshot_fails_instead_of_missing_a_group() {
    let (_server, pool, postgres) = start().await;
    let snapshot = async || {
        pool.begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM quorate.topics").await.unwrap()
    };
    let topic = Topic::<u32>::attach(postgres.broker(), "events").await.unwrap();
    let mut transaction = snapshot().await;
    topic.attach_group("new").await.unwrap();
    let error = postgres.publish(&mut transaction, &topic, Message::new(1)).await.unwrap_err();
    assert_eq!(code(&error).as_deref(), Some("40001"));
    assert!(postgres.commit(transaction).await.is_err());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_new_group_waits_for_an_open_publish_and_gets_its_message() {
    let (_server, pool, postgres) = start().await;
    let topic = Topic::<u32>::attach(postgres.broker(), "events").await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    postgres.publish(&mut transaction, &topic, Message::new(1)).await.unwrap();
    let meanwhile = async {
        for body in 2..20 {
            topic.publish(Message::new(body)).await.unwrap();
        }
        postgres.commit(transaction).await.unwrap();
    };
    let group = tokio::join!(topic.attach_group("new"), meanwhile).0.unwrap();
    assert_eq!((group.stats().await.unwrap().lag, take(&mut group.consumer()).await), (19, 1));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_late_message_waits_for_the_one_with_its_key_that_is_in_flight() {
    let (_server, pool, postgres) = start().await;
    let (queue, mut late) = (ordered(&postgres).await, pool.begin().await.unwrap());
    postgres.publish(&mut late, queue.topic(), Message::new(1).with_key("k")).await.unwrap();
    queue.publish(Message::new(2).with_key("k")).await.unwrap();
    let (held, mut consumer) = (queue.consumer().receive().await.unwrap(), queue.consumer());
    postgres.commit(late).await.unwrap();
    assert!(timeout(MOMENT, consumer.receive()).await.is_err());
    held.ack().await.unwrap();
    assert_eq!(take(&mut consumer).await, 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_notification_wakes_a_consumer_in_another_process() {
    let (_server, pool, postgres) = start().await;
    let other =
        Postgres::open_with(&pool, config(|it| it.poll_interval = Duration::from_secs(60))).await.unwrap();
    let mut statuses = other.watch();
    while !statuses.next().await.unwrap().is_listening {}
    let mut consumer = Queue::<u32>::attach(other.broker(), "jobs").await.unwrap().consumer();
    assert!(timeout(MOMENT, consumer.receive()).await.is_err());
    Queue::attach(postgres.broker(), "jobs").await.unwrap().send(7).await.unwrap();
    assert_eq!(timeout(Duration::from_secs(30), take(&mut consumer)).await, Ok(7));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn one_batch_is_held_to_the_limits_message_by_message() {
    let (_server, _, postgres) = start().await;
    for (overflow, stored, dropped) in [(Overflow::Reject, 3, 0), (Overflow::DropOldest, 10, 7)] {
        let mut storage = TopicConfig::default();
        (storage.messages_max, storage.overflow) = (3, overflow);
        let queue =
            Queue::open_with(postgres.broker(), &format!("{overflow:?}"), storage, GroupConfig::default())
                .await
                .unwrap();
        let results = futures_util::future::join_all((0..10).map(|body| queue.send(body))).await;
        let stats = queue.group().stats().await.unwrap();
        assert_eq!((results.iter().flatten().count(), stats.lag, stats.dropped), (stored, 3, dropped));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn calls_that_wait_for_an_open_transaction_leave_the_pool_to_others() {
    let (_server, pool, postgres) = start().await;
    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    let mut open = pool.begin().await.unwrap();
    postgres.publish(&mut open, queue.topic(), Message::new(1).with_id("same")).await.unwrap();
    let mut repeats =
        std::pin::pin!(try_join_all((0..12).map(|_| queue.publish(Message::new(1).with_id("same")))));
    assert!(timeout(MOMENT, &mut repeats).await.is_err());
    queue.send(2).await.unwrap();
    postgres.commit(open).await.unwrap();
    assert!(repeats.await.unwrap().iter().all(|published| published.duplicate));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_takes_no_topic_of_another_schema_and_does_not_fill_one_that_drops() {
    let (_server, pool, postgres) = start().await;
    let mut storage = TopicConfig::default();
    (storage.messages_max, storage.overflow) = (2, Overflow::DropOldest);
    let topic = Topic::<u32>::open_with(postgres.broker(), "log", storage).await.unwrap();
    let other = Postgres::open_with(&pool, config(|it| it.schema = "other".into())).await.unwrap();
    try_join_all([1, 2].map(|body| topic.publish(Message::new(body)))).await.unwrap();
    let mut open = pool.begin().await.unwrap();
    assert!(matches!(other.publish(&mut open, &topic, Message::new(0)).await, Err(Error::Invalid { .. })));
    for body in [3, 4] {
        postgres.publish(&mut open, &topic, Message::new(body)).await.unwrap();
    }
    topic.publish(Message::new(5)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_first_consumer_of_a_queue_does_not_wait_for_an_open_transaction() {
    let (_server, pool, postgres) = start().await;
    let producer = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    for body in 1..=2 {
        producer.publish(Message::new(body).with_key("k")).await.unwrap();
    }
    let mut open = pool.begin().await.unwrap();
    postgres.publish(&mut open, producer.topic(), Message::new(3)).await.unwrap();

    let queue = soon(ordered(&postgres)).await;
    let first = soon(queue.consumer().receive()).await.unwrap();
    let mut consumer = queue.consumer();
    assert!(timeout(MOMENT, consumer.receive()).await.is_err(), "the key is still in use");
    first.ack().await.unwrap();
    assert_eq!(take(&mut consumer).await, 2);
    postgres.commit(open).await.unwrap();
    assert_eq!(take(&mut consumer).await, 3);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_long_backlog_is_copied_in_parts_and_an_interrupted_copy_is_finished() {
    let (_server, pool, postgres) = start().await;
    let (broker, queue) = (postgres.broker(), ordered(&postgres).await);
    let topic = Topic::<u32>::attach(postgres.broker(), "log").await.unwrap();
    let fill = "
        INSERT INTO quorate.messages (seq, published_at, topic, size, subject, body)
        SELECT nextval('quorate.numbers_' || id), 0, id, 1, name, '7' FROM quorate.topics, generate_series(1, 50000)";
    execute(&pool, fill).await;

    let default = GroupConfig::default();
    tokio::try_join!(broker.create_group("log", "all", &default), topic.publish(Message::new(8))).unwrap();
    assert_eq!(count(&pool, "SELECT count(*) FROM quorate.deliveries").await, 50_001);
    assert!(count(&pool, "SELECT count(DISTINCT xmin::text) FROM quorate.deliveries").await >= 3);

    // The copy is left to the periodic cleaning, or to the next group.
    broker.delete_group("jobs", queue.group().name()).await.unwrap();
    queue.send(8).await.unwrap();
    assert_eq!(ordered(&postgres).await.group().stats().await.unwrap().lag, 50_001);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_full_topic_evicts_delayed_messages_that_no_group_needs() {
    let (_server, _, postgres) = start().await;
    let mut storage = TopicConfig::default();
    storage.messages_max = 1;
    let topic = Topic::<u32>::open_with(postgres.broker(), "log", storage).await.unwrap();
    let group = topic.attach_group("readers").await.unwrap();
    topic.publish_after(Message::new(1), Duration::from_secs(3600)).await.unwrap();
    assert!(matches!(topic.publish(Message::new(2)).await, Err(Error::Full { .. })));
    group.purge().await.unwrap();
    topic.publish(Message::new(2)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_key_goes_on_after_two_of_its_messages_are_removed_at_once() {
    let (_server, pool, postgres) = start().await;
    let queue = ordered(&postgres).await;
    for body in 1..=3 {
        queue.publish(Message::new(body).with_key("k")).await.unwrap();
    }
    queue.send(4).await.unwrap();
    let (held, mut consumer) = (queue.consumer().receive().await.unwrap(), queue.consumer());
    assert_eq!(take(&mut consumer).await, 4);
    let mut eviction = pool.begin().await.unwrap();
    sqlx::query("SELECT quorate.remove_messages(topics, '{2}') FROM quorate.topics")
        .execute(&mut *eviction)
        .await
        .unwrap();
    held.ack().await.unwrap();
    eviction.commit().await.unwrap();
    assert_eq!(take(&mut consumer).await, 3);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_cleaning_finishes_the_deletion_of_a_group() {
    let (_server, pool, postgres) = start().await;
    ordered(&postgres).await;
    fill(&pool, 2_500).await;
    execute(&pool, "DELETE FROM quorate.groups; INSERT INTO quorate.deletions VALUES ('jobs', false, 1)")
        .await;
    until(&pool, "SELECT 1 - count(*) FROM quorate.deletions").await;
    assert_eq!(count(&pool, ROWS).await, 2_500);
}

async fn impatient(pool: &PgPool) -> Postgres {
    Postgres::open_with(pool, config(|it| it.timeout = Duration::from_secs(5))).await.unwrap()
}

/// Adds messages with one key to each topic, and their deliveries.
async fn fill(pool: &PgPool, messages: u32) {
    let statement = format!(
        "WITH new AS (
           INSERT INTO quorate.messages (seq, published_at, topic, size, subject, key, body)
           SELECT nextval('quorate.numbers_' || id), 0, id, 1, name, 'k', '7'
           FROM quorate.topics, generate_series(1, {messages}) RETURNING *)
         INSERT INTO quorate.deliveries (group_id, seq, visible_at, key)
         SELECT g.id, seq, 0, key FROM new JOIN quorate.groups g USING (topic)"
    );
    sqlx::raw_sql(AssertSqlSafe(statement)).execute(pool).await.unwrap();
}

const ROWS: &str =
    "SELECT (SELECT count(*) FROM quorate.messages) + (SELECT count(*) FROM quorate.deliveries)";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_long_backlog_of_one_key_can_be_purged_and_deleted() {
    let (_server, pool, postgres) = start().await;
    let (broker, queue) = (postgres.broker(), ordered(&postgres).await);
    fill(&pool, 100_000).await;
    assert_eq!(broker.purge("jobs", queue.group().name()).await.unwrap(), 100_000);
    assert_eq!(count(&pool, ROWS).await, 0);

    fill(&pool, 100_000).await;
    broker.delete_topic("jobs").await.unwrap();
    assert_eq!(count(&pool, ROWS).await, 0);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_removal_that_fails_midway_has_an_unknown_outcome_and_can_be_repeated() {
    let (_server, pool, postgres) = start().await;
    let (broker, queue) = (postgres.broker(), ordered(&postgres).await);
    fill(&pool, 2_500).await;
    let fail = "
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'injected'; END $$;
        CREATE TRIGGER fail BEFORE DELETE ON quorate.deliveries FOR EACH ROW WHEN (old.seq = 1) EXECUTE FUNCTION fail()";
    execute(&pool, fail).await;
    let purge = || broker.purge("jobs", queue.group().name());
    assert_eq!(purge().await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(purge().await.unwrap_err().outcome(), Outcome::NotDone, "one part was left");
    fill(&pool, 2_000).await;
    let error = broker.delete_topic("jobs").await.unwrap_err();
    assert!(error.outcome() == Outcome::Unknown && !with_sources(&error).contains("not done"), "{error}");

    execute(&pool, "DROP FUNCTION fail CASCADE").await;
    // The topic is gone, and the call frees what is left of it.
    assert!(matches!(broker.delete_topic("jobs").await, Err(Error::NotFound { .. })));
    assert_eq!(count(&pool, ROWS).await, 0);
    assert_eq!(count(&pool, "SELECT count(*) FROM quorate.deletions").await, 0);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_deletion_that_waits_in_vain_for_a_publisher_changes_nothing() {
    let (_server, pool, postgres) = start().await;
    let (queue, impatient) = (ordered(&postgres).await, impatient(&pool).await);
    let broker = impatient.broker();
    fill(&pool, 1_500).await;
    let mut open = pool.begin().await.unwrap();
    postgres.publish(&mut open, queue.topic(), Message::new(8)).await.unwrap();
    for deleted in
        [broker.delete_group("jobs", queue.group().name()).await, broker.delete_topic("jobs").await]
    {
        assert!(matches!(deleted, Err(Error::Unavailable { outcome: Outcome::NotDone, .. })), "{deleted:?}");
    }
    postgres.commit(open).await.unwrap();
    assert_eq!(queue.group().stats().await.unwrap().lag, 1_501);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_queue_keeps_exactly_its_unfinished_jobs_when_the_deletion_of_its_group_is_interrupted() {
    let (_server, pool, postgres) = start().await;
    let (queue, impatient) = (ordered(&postgres).await, impatient(&pool).await);
    fill(&pool, 1_500).await;
    let (mut open, job) = (pool.begin().await.unwrap(), soon(queue.consumer().receive()).await.unwrap());
    postgres.ack(&mut open, &job).await.unwrap();
    let deleted = impatient.broker().delete_group("jobs", queue.group().name()).await;
    assert_eq!(deleted.unwrap_err().outcome(), Outcome::Unknown);
    assert!(matches!(queue.group().stats().await, Err(Error::NotFound { .. })));

    // The next group must not get the job that the open transaction finishes.
    let mut config = GroupConfig::default();
    config.order = Order::PerKey;
    let created = impatient.broker().create_group("jobs", queue.group().name(), &config).await;
    assert_eq!(created.unwrap_err().outcome(), Outcome::Unknown, "the group exists, without its backlog");
    // A consumer that starts the copy and is then not polled must hold up no other call.
    let mut consumer = queue.consumer();
    assert!(timeout(MOMENT, consumer.receive()).await.is_err());
    postgres.commit(open).await.unwrap();
    let queue = soon(ordered(&postgres)).await;
    assert_eq!(queue.group().stats().await.unwrap().lag, 1_499);
    assert_eq!(count(&pool, ROWS).await, 2 * 1_499);
    assert_eq!(soon(consumer.receive()).await.unwrap().sequence, 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn dead_letters_and_message_ids_are_deleted_in_parts_and_other_topics_keep_theirs() {
    let (_server, pool, postgres) = start().await;
    let _queues = (ordered(&postgres).await, Queue::<u32>::attach(postgres.broker(), "other").await.unwrap());
    let fill = "
        INSERT INTO quorate.dead_letters (group_id, attempt, seq, published_at, topic, size, subject, body)
        SELECT id, 1, n, 0, topic, 1, 's', '7' FROM quorate.groups, generate_series(1, 2500) n;
        INSERT INTO quorate.message_ids SELECT n, 9e18, id, int4send(n) FROM quorate.topics, generate_series(1, 2500) n;
        CREATE FUNCTION refuse_many() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          ASSERT (SELECT count(*) FROM gone) <= 1000; RETURN NULL; END $$;
        CREATE TRIGGER few AFTER DELETE ON quorate.dead_letters REFERENCING OLD TABLE AS gone EXECUTE FUNCTION refuse_many();
        CREATE TRIGGER few AFTER DELETE ON quorate.message_ids REFERENCING OLD TABLE AS gone EXECUTE FUNCTION refuse_many()";
    execute(&pool, fill).await;
    for (topic, left) in [("jobs", 2_500), ("other", 0)] {
        postgres.broker().delete_topic(topic).await.unwrap();
        assert_eq!(count(&pool, "SELECT count(*) FROM quorate.dead_letters").await, left);
        assert_eq!(count(&pool, "SELECT count(*) FROM quorate.message_ids").await, left);
    }
}
