//! Users' values as short, single lines.

use std::time::Duration;

use quorate_core::svg::truncate;

use crate::machine::Value;

/// A value that shares its line with other text.
pub(crate) fn short(text: &str) -> String {
    line(text, VALUE_CHARS_MAX)
}

/// Escapes control characters, so that a value can neither add lines nor control a terminal.
pub(crate) fn line(text: &str, chars_max: usize) -> String {
    let mut line = String::new();
    for c in truncate(text, chars_max).chars() {
        if c.is_control() { line.extend(c.escape_debug()) } else { line.push(c) }
    }
    line
}

/// A time of at least two seconds, roughly.
pub(crate) fn period(time: Duration) -> String {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (unit, name) =
        units.into_iter().find(|(unit, _)| time.as_secs() >= 5 * unit).unwrap_or((1, "seconds"));
    format!("{} {name}", time.as_secs() / unit)
}

/// Two labelled values on two lines. Long ones are cut to the part around their first difference.
pub(crate) fn contrast(values: [(&str, &str); 2]) -> String {
    let texts = values.map(|(_, text)| sorted(text));
    let common = texts[0].chars().zip(texts[1].chars()).take_while(|(one, other)| one == other).count();
    let is_long = texts.iter().any(|text| text.chars().count() > CONTRAST_CHARS_MAX);
    let skipped = if is_long { common.saturating_sub(CONTRAST_CHARS_MAX / 2) } else { 0 };
    let width = values[0].0.len().max(values[1].0.len()) + 1;
    let cut = if skipped > 0 { "…" } else { "" };
    let lines = [0, 1].map(|side| {
        let label = format!("{}:", values[side].0);
        let rest = String::from_iter(texts[side].chars().skip(skipped));
        format!("  {label:width$} {cut}{}", line(&rest, CONTRAST_CHARS_MAX))
    });
    lines.join("\n")
}

/// `Debug` text with the entries of each map and set in order, so that hash order does not look like a
/// difference.
pub(crate) fn sorted(text: &str) -> String {
    sort_items(text, false)
}

/// Whether two values differ at most in the order of their lists.
pub(crate) fn have_same_items(one: &Value, other: &Value) -> bool {
    sort_items(&one.text, true) == sort_items(&other.text, true)
}

/// A further line for the report of two values that differ.
pub(crate) fn order_hint(one: &Value, other: &Value) -> &'static str {
    let is_reordered = one.text != other.text && have_same_items(one, other);
    if is_reordered { "\nonly the order differs; if it has no meaning, add `.ignore_order()`" } else { "" }
}

fn sort_items(text: &str, sorts_lists: bool) -> String {
    // Each open bracket has its finished items and the current one, and may be a map or set.
    let mut open = Vec::<(String, Vec<String>, bool)>::new();
    let mut item = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, open.last_mut()) {
            ('"' | '\'', _) => {
                let start = item.len();
                item.push(c);
                while let Some(inner) = chars.next() {
                    item.push(inner);
                    if inner == c {
                        break;
                    }
                    item.extend((inner == '\\').then(|| chars.next()).flatten());
                }
                if sorts_lists {
                    let text = item.split_off(start).replace("\\n", " ");
                    let mut words = Vec::from_iter(text.split([',', ';', '|', ' ', '"']));
                    words.sort_unstable();
                    item += &words.join(" ");
                }
            }
            ('{' | '[' | '(', _) => {
                // A struct has a space after its brace.
                let is_unordered =
                    (c == '{' && !chars.as_str().starts_with(' ')) || (c == '[' && sorts_lists);
                open.push((format!("{}{c}", std::mem::take(&mut item)), Vec::new(), is_unordered));
            }
            (',', Some((_, items, _))) if chars.as_str().starts_with(' ') => {
                items.push(std::mem::take(&mut item));
                chars.next();
            }
            ('}' | ']' | ')', Some((before, items, is_unordered))) => {
                items.push(item);
                if *is_unordered {
                    items.sort_by_cached_key(|item| {
                        (item.split(':').next().and_then(|key| key.parse::<i128>().ok()), item.clone())
                    });
                }
                item = format!("{before}{}{c}", items.join(", "));
                open.pop();
            }
            _ => item.push(c),
        }
    }
    if open.is_empty() { item } else { text.to_owned() }
}

const VALUE_CHARS_MAX: usize = 80;
const CONTRAST_CHARS_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use proptest::collection::{hash_map, hash_set};

    #[test]
    fn the_words_of_a_string_are_a_list() {
        let sorted = |text: &str| super::sort_items(&format!("{text:?}"), true);
        assert_eq!(sorted("12,3\na=1"), sorted("a=1,3\n12"));
        assert_ne!(sorted("12,3"), sorted("13,2"));
    }

    proptest::proptest! {
        #[test]
        fn equal_maps_print_alike(map in hash_map(".{0,4}", hash_set(proptest::prelude::any::<(char, i8)>(), 0..4), 0..6)) {
            let other = map.iter().map(|(key, set)| (key, set.iter().collect::<std::collections::HashSet<_>>()));
            let other = std::collections::HashMap::<_, _>::from_iter(other);
            assert_eq!(super::sorted(&format!("{map:?}")), super::sorted(&format!("{other:?}")));
        }

        #[test]
        fn other_text_is_unchanged(text in r#"[a-c\[\](), "'\\}]{0,20}"#) {
            assert_eq!(super::sorted(&text), text);
        }
    }
}
