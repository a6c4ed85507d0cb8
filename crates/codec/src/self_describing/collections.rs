//! Tells the kinds of collection apart.

/// The name of a collection's type without its path and parameters, such as `Vec`, or `[` for a slice. Serde
/// presents a `Vec` and a `HashSet` alike, so only this tells them apart.
pub(super) fn collection_name<T>() -> &'static str {
    let name = std::any::type_name::<T>().trim_start_matches('&');
    let path = name.split_once('<').map_or(name, |(path, _)| path);
    if path.starts_with('[') { "[" } else { path.rsplit_once(':').map_or(path, |(_, last)| last) }
}
