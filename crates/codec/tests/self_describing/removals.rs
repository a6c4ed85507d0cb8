//! Removals that name their struct.

use quorate_core::Schema;
use quorate_core::schema::Dropped;

use super::*;

const SCHEMA: Schema = Schema::exact().removed(&["User.note"]);

#[derive(Default, Serialize, Deserialize)]
struct Noted {
    id: u8,
    note: u8,
}

#[derive(Serialize, Deserialize)]
struct User {
    id: u8,
}

#[derive(Serialize, Deserialize)]
struct Order {
    id: u8,
    #[serde(default)]
    comment: u8,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    One { content: T },
}

fn check<T: Serialize + DeserializeOwned>(stored: &impl Serialize) -> Result<(), String> {
    let mut dropped = Dropped::new(SCHEMA);
    CODEC.decode_noting::<T>(&encode(stored), &mut dropped).expect("it decodes");
    assert!(dropped.has_removed_data);
    dropped.check()
}

#[test]
fn a_removal_hides_no_rename_in_another_struct() {
    let plain = (Noted::default(), Noted::default());
    assert_eq!(check::<(User, Noted)>(&plain), Ok(()));
    assert!(check::<(User, Order)>(&plain).unwrap_err().contains("`note`"));

    let tagged = Tagged::One { content: plain };
    assert_eq!(check::<Tagged<(User, Noted)>>(&tagged), Ok(()));
    assert!(check::<Tagged<(User, Order)>>(&tagged).unwrap_err().contains("`note`"));
}

#[test]
fn a_removal_names_the_enum_of_a_variant() {
    #[derive(Serialize)]
    enum Old {
        Active { id: u8, note: u8 },
    }
    #[derive(Serialize, Deserialize)]
    enum User {
        Active { id: u8 },
    }
    assert_eq!(check::<User>(&Old::Active { id: 1, note: 2 }), Ok(()));
    assert_eq!(check::<Tagged<User>>(&Tagged::One { content: Old::Active { id: 1, note: 2 } }), Ok(()));
}

#[test]
fn a_rollback_accepts_the_absence_only_in_the_named_struct() {
    #[derive(Serialize, Deserialize)]
    #[serde(rename = "User")]
    struct Keeping {
        id: u8,
        #[serde(default)]
        note: u8,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(rename = "User")]
    struct Skipping {
        id: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Other {
        id: u8,
        note: Option<u8>,
    }
    fn roll_back<T: Serialize + DeserializeOwned>() -> Result<(), String> {
        let (bytes, author) = CODEC.encode_with_author(&User { id: 1 }, 2, SCHEMA).expect("it encodes");
        let mut dropped = Dropped::new(SCHEMA);
        dropped.author = Some(Box::new(author));
        dropped.read_by(1);
        CODEC.decode_noting::<T>(&bytes, &mut dropped).expect("it decodes");
        dropped.check()
    }
    assert_eq!(roll_back::<Keeping>(), Ok(()));
    assert_eq!(roll_back::<Skipping>(), Ok(()));
    assert!(roll_back::<Other>().unwrap_err().contains("`note`"));
}
