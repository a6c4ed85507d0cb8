//! The comparison of a value with another program's type agrees with that program's decoder.

use quorate_core::schema::Misfit;

use super::*;

#[derive(Serialize, Deserialize)]
struct Field<T> {
    value: T,
}

#[derive(Serialize, Deserialize)]
struct Defaults {
    #[serde(default)]
    count: u8,
    note: Option<String>,
    #[serde(alias = "title")]
    name: String,
    id: u8,
}

#[derive(Serialize, Deserialize)]
enum Data {
    Bare,
    Number(u8),
    Named { id: u8 },
    Optional { id: Option<u8> },
    Maybe(Option<u8>),
}

#[track_caller]
fn assert_agrees<T: DeserializeOwned>(bytes: &[u8]) {
    let mut misfits = SelfDescribing::misfits(bytes, &SelfDescribing::shapes::<T>());
    misfits.retain(|misfit| !matches!(misfit, Misfit::AbsentField(_) | Misfit::UnknownField(_)));
    let decoded = CODEC.decode::<T>(bytes);
    assert_eq!(
        misfits.is_empty(),
        decoded.is_ok(),
        "{} at {bytes:?}: {misfits:?}",
        std::any::type_name::<T>()
    );
}

fn assert_each_type_agrees(value: impl Serialize) {
    let bytes = encode(&Field { value });
    macro_rules! each {
        ($($type:ty),*) => {$(assert_agrees::<Field<$type>>(&bytes);)*};
    }
    each!(bool, char, String, f32, f64, u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);
    each!(Option<u8>, Option<String>, Vec<u8>, Vec<Option<u32>>, Defaults, Data);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn for_scalars(number: i128, shift in 0..128u32, float: f32, wide: f64, text in ".{0,2}") {
        assert_each_type_agrees(number >> shift);
        assert_each_type_agrees(number as u128 >> shift);
        assert_each_type_agrees(float);
        assert_each_type_agrees(f64::from(float));
        assert_each_type_agrees(wide);
        assert_each_type_agrees(text);
    }
}

#[test]
fn for_the_bounds_of_integers() {
    for bits in [7, 8, 15, 16, 31, 32, 63, 64] {
        for number in [(1_i128 << bits) - 1, 1 << bits, -(1 << bits), -(1 << bits) - 1] {
            assert_each_type_agrees(number);
        }
    }
}

#[test]
fn for_options_collections_and_variants() {
    assert_each_type_agrees(true);
    assert_each_type_agrees(None::<u8>);
    assert_each_type_agrees(Some(300_u32));
    assert_each_type_agrees(vec![Some(1_u8), None]);
    assert_each_type_agrees(vec![1_u32, 300]);
    for name in ["Bare", "Number", "Named", "Optional", "Maybe"] {
        assert_each_type_agrees(name);
    }
    assert_agrees::<(u8, u8)>(&encode(&(1, 2, 3)));
    assert_agrees::<(u8, u8, u8)>(&encode(&(1, 2)));
}

#[test]
fn for_an_enum_with_a_tag_and_content() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        Set(u64),
        Clear,
    }
    assert_agrees::<Adjacent>(&encode(&Adjacent::Clear));
    assert_agrees::<Adjacent>(&encode(&Adjacent::Set(1)));
}

#[test]
fn for_missing_fields() {
    #[derive(Serialize)]
    struct Both {
        title: &'static str,
        id: u8,
    }
    #[derive(Serialize)]
    struct Name {
        name: &'static str,
    }
    #[derive(Serialize)]
    struct Id {
        id: u8,
    }
    assert_each_type_agrees(Both { title: "a", id: 1 });
    assert_each_type_agrees(Name { name: "a" });
    assert_each_type_agrees(Id { id: 1 });
}
