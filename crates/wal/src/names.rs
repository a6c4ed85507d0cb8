//! The file names that belong to a log. Any other file in its directory is left alone.

/// The name of the file in a slot. The file's header, not its slot, says which segment it is.
pub(crate) fn segment_name(slot: u32) -> String {
    format!("{slot:08x}{SEGMENT}")
}

/// The inverse of [`segment_name`].
pub(crate) fn segment_slot(file: &str) -> Option<u32> {
    let slot = u32::from_str_radix(file.strip_suffix(SEGMENT)?, 16).ok()?;
    (segment_name(slot) == file).then_some(slot)
}

/// The file that holds the sealed file `name`, if that name is valid.
pub(crate) fn sealed_file(name: &str) -> Option<String> {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
    let valid = (1..=100).contains(&name.len()) && name.bytes().all(plain) && !name.starts_with('.');
    valid.then(|| format!("{name}{SEALED}"))
}

/// The inverse of [`sealed_file`].
pub(crate) fn sealed_name(file: &str) -> Option<&str> {
    file.strip_suffix(SEALED).filter(|name| sealed_file(name).is_some())
}

/// Whether this is one of the log's files under its final name.
pub(crate) fn is_own(file: &str) -> bool {
    file == STORE || segment_slot(file).is_some() || sealed_name(file).is_some()
}

/// Whether this is one of the log's files under its temporary name.
pub(crate) fn is_temporary(file: &str) -> bool {
    file.strip_suffix(TEMPORARY).is_some_and(is_own)
}

/// The file that holds the store ID.
pub(crate) const STORE: &str = "store";
/// The suffix of a file that is still being written.
pub(crate) const TEMPORARY: &str = ".new";
const SEALED: &str = ".sealed";
const SEGMENT: &str = ".segment";
