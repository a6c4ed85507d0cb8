//! Serde attributes and shapes that bincode cannot store.

use std::collections::BTreeMap;

use quorate_raft::error::AdminError;
use quorate_raft::status::Event;
use quorate_raft::{ApplyContext, ProposeError, SerdeStateMachine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::drain;
use crate::group::Group;

/// Keeps the last command.
#[derive(Serialize, Deserialize)]
struct Register<T>(Option<T>);

impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> SerdeStateMachine for Register<T> {
    type Command = T;
    type Response = T;
    fn apply(&mut self, value: T, _: &ApplyContext) -> T {
        self.0.insert(value).clone()
    }
}

async fn survives<T>(value: T)
where
    T: Serialize + DeserializeOwned + Clone + PartialEq + std::fmt::Debug + Send + Sync + 'static,
{
    let mut group = Group::new(|_| {}, |_| Register::<T>(None)).await;
    let session = group[2].open_session().await.unwrap();
    assert_eq!(group[2].propose_once(session, 1, value.clone()).await.unwrap(), value);
    let last = group[2].snapshot().await.unwrap();
    assert_eq!(group[2].status().first, last.index + 1);
    group.stop(2).await;
    group.start(2, Register(None)).await.unwrap();
    assert_eq!(group[2].local(|register| register.0.clone()).await.unwrap(), Some(value.clone()));
    assert_eq!(group[2].propose_once(session, 1, value.clone()).await.unwrap(), value);
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
struct Tree {
    children: Vec<Tree>,
}

fn tree(depth: usize) -> Tree {
    (0..depth).fold(Tree::default(), |child, _| Tree { children: vec![child] })
}

#[tokio::test(start_paused = true)]
async fn serde_attributes_and_deep_trees_survive_a_snapshot() {
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    #[serde(tag = "type")]
    enum Tagged {
        Put {
            #[serde(skip_serializing_if = "Option::is_none")]
            ttl: Option<u8>,
            #[serde(flatten)]
            rest: BTreeMap<String, Untagged>,
        },
    }
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    #[serde(untagged)]
    enum Untagged {
        Number(u8),
        Text(String),
    }

    let rest = [("a".into(), Untagged::Number(1)), ("b".into(), Untagged::Text("x".into()))].into();
    survives(Tagged::Put { ttl: None, rest }).await;
    survives(tree(70)).await;
    survives(Some(None::<u128>)).await;
}

#[tokio::test(start_paused = true)]
async fn a_command_that_fits_the_limit_in_bincode_is_accepted() {
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    struct Point {
        x: u8,
        y: u8,
    }

    let group = Group::new(|config| config.command_bytes_max = 2_100, |_| Register::<Vec<Point>>(None)).await;
    let points = |count| vec![Point { x: 200, y: 200 }; count];
    assert_eq!(group[2].propose(points(1_000)).await.unwrap().len(), 1_000);
    assert!(matches!(group[2].propose(points(1_050)).await, Err(ProposeError::TooLarge { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_state_may_grow_deeper_than_any_command() {
    #[derive(Serialize, Deserialize, Default)]
    struct Forest(Tree);

    impl SerdeStateMachine for Forest {
        type Command = Tree;
        type Response = ();
        fn apply(&mut self, mut top: Tree, _: &ApplyContext) {
            let mut leaf = &mut top;
            while !leaf.children.is_empty() {
                leaf = &mut leaf.children[0];
            }
            leaf.children.push(std::mem::take(&mut self.0));
            self.0 = top;
        }
    }

    let mut group = Group::new(|_| {}, |_| Forest::default()).await;
    assert!(matches!(group[1].propose(tree(600)).await, Err(ProposeError::Encode(_))));
    for _ in 0..10 {
        group[1].propose(tree(99)).await.unwrap();
    }
    group[1].snapshot().await.unwrap();
    group.stop(1).await;
    group.start(1, Forest::default()).await.unwrap();
    let depth =
        |forest: &Forest| std::iter::successors(Some(&forest.0), |tree| tree.children.first()).count();
    assert_eq!(group[1].local(depth).await, Ok(1001));
}

#[tokio::test(start_paused = true)]
async fn a_state_without_an_encoding_keeps_its_log_and_its_node() {
    #[derive(Default, Serialize, Deserialize)]
    struct Flag {
        // The default that would let it decode is missing.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_set: bool,
    }

    impl SerdeStateMachine for Flag {
        type Command = bool;
        type Response = ();
        fn apply(&mut self, is_set: bool, _: &ApplyContext) {
            self.is_set = is_set;
        }
    }

    let group = Group::new(|_| {}, |_| Flag::default()).await;
    let mut events = group[1].events();
    group[1].propose(false).await.unwrap();
    let Err(AdminError::SnapshotFailed(reason)) = group[1].snapshot().await else { panic!("no failure") };
    assert!(reason.contains("is_set"), "{reason}");
    assert!(drain(&mut events).iter().any(|event| matches!(event, Event::SnapshotFailed { .. })));
    assert_eq!(group[1].status().first, 1);
    group[1].propose(true).await.unwrap();
    assert_eq!(group[1].snapshot().await, Ok(group[1].status().last));
}
