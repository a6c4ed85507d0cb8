use std::convert::Infallible;
use std::io;

use quorate_driver::handle::{Lagged, Publisher, Stop, Task};

#[tokio::test]
async fn a_watch_starts_with_the_current_status_and_ends_with_the_last() {
    let publisher = Publisher::<u8, ()>::new(1);
    let observer = publisher.observer();
    let mut watch = observer.watch();
    assert_eq!(watch.next().await, Some(1));
    publisher.set_status(1);
    assert!(futures_util::FutureExt::now_or_never(watch.next()).is_none());
    publisher.set_status(2);
    publisher.set_status(3);
    drop(publisher);
    assert_eq!([watch.next().await, watch.next().await, watch.next().await], [Some(3), None, None]);
    assert_eq!((observer.status(), observer.watch().next().await), (3, Some(3)));
}

#[tokio::test]
async fn streams_end_after_a_stop_although_their_publisher_stays_busy() {
    let publisher = Publisher::new(0);
    let observer = publisher.observer();
    let (mut watch, mut events) = (observer.watch().until(async {}), observer.events().until(async {}));
    assert_eq!(watch.next().await, Some(0));
    publisher.set_status(1);
    assert_eq!(watch.next().await, None);

    // More than one task budget.
    (0..1000).for_each(|event| publisher.emit(event));
    let mut read = 0;
    while let Some(event) = events.next().await {
        assert!(event == Ok(read) && read < 5000);
        publisher.emit(read + 1000);
        read += 1;
    }
    assert!(read >= 1000);
}

#[tokio::test]
async fn a_slow_reader_learns_how_many_events_it_missed() {
    let publisher = Publisher::new(());
    let observer = publisher.observer();
    publisher.emit(-1);
    let mut events = observer.events();
    (0..4100).for_each(|event| publisher.emit(event));
    drop(publisher);
    assert_eq!(events.next().await, Some(Err(Lagged::new(4))));
    for event in 4..4100 {
        assert_eq!(events.next().await, Some(Ok(event)));
    }
    assert_eq!([events.next().await, observer.events().next().await], [None, None]);
}

#[tokio::test]
async fn a_task_releases_its_resources_before_it_reports_a_shutdown() {
    let resource = std::sync::Arc::new(());
    let held = resource.clone();
    let task = Task::spawn(|signal| async move {
        let _held = held;
        signal.requested().await;
        assert!(signal.is_requested());
        Ok::<_, Infallible>(())
    });
    assert_eq!(task.health(), Ok(()));
    assert!(matches!(tokio::join!(task.shutdown(), task.shutdown()), (Stop::Shutdown, Stop::Shutdown)));
    assert_eq!(std::sync::Arc::strong_count(&resource), 1);
    assert!(task.health().unwrap_err().is_stopped());
}

#[tokio::test]
async fn a_task_reports_its_error_or_panic() {
    let failed = Task::spawn(|_| async { Err(io::Error::other("disk full")) });
    assert!(matches!(failed.stopped().await, Stop::Failed(error) if error.is::<io::Error>()));
    assert_eq!(failed.health().unwrap_err().to_string(), "disk full");
    let panicked = Task::spawn::<_, Infallible>(|_| async { panic!("bug") });
    assert!(matches!(panicked.shutdown().await, Stop::Panic(message) if message == "bug"));
}

#[test]
fn a_task_reports_the_end_of_its_runtime() {
    let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
    let task = {
        let runtime = runtime();
        let _entered = runtime.enter();
        Task::spawn(|_| std::future::pending::<Result<(), Infallible>>())
    };
    assert!(task.health().unwrap_err().is_stopped());
    assert!(matches!(runtime().block_on(task.stopped()), Stop::Runtime));
}
