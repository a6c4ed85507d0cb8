//! Tables and JSON on standard output.

use std::io::{self, Write};
use std::process::ExitCode;

use serde_json::{Value, json};

/// A command's result in both forms. Both are empty if the command has printed it.
pub(crate) struct Report {
    pub(crate) text: String,
    pub(crate) json: Value,
    pub(crate) status: u8,
}

impl Report {
    /// It has no text, because that goes to standard error.
    pub(crate) fn error(error: &impl ToString, status: u8) -> Self {
        let outcome = if status == 3 { "unknown" } else { "not_done" };
        Self { text: String::new(), json: json!({ "error": error.to_string(), "outcome": outcome }), status }
    }

    /// `unprinted` is the exit status if the output cannot be written.
    pub(crate) fn print(&self, as_json: bool, unprinted: u8) -> ExitCode {
        let text = if as_json && !self.json.is_null() { json_line(&self.json) } else { self.text.clone() };
        match io::stdout().write_all(text.as_bytes()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                eprintln!("error: cannot print the result: {error}");
                ExitCode::from(unprinted)
            }
            _ => ExitCode::from(self.status),
        }
    }
}

pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows = rows.into_iter().map(|row| row.map(|cell| printable(&cell)));
    let rows = Vec::from_iter(std::iter::once(header.map(str::to_owned)).chain(rows));
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0) + 2;
    let widths: [usize; N] = std::array::from_fn(width);
    let line = |row: &[String; N]| {
        let cells = row.iter().enumerate().map(|(column, cell)| format!("{cell:0$}", widths[column]));
        String::from_iter(cells).trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

/// Text from a server or a file must not move the cursor or start a row.
pub(crate) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// JSON allows the control characters from U+007F on, but a terminal obeys them.
pub(crate) fn json_line(json: &Value) -> String {
    let escape = |c: char| if c.is_control() { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    String::from_iter(json.to_string().chars().map(escape)) + "\n"
}

/// Such as `1.5MiB`. It has no space, so that a script can split a table's row.
pub(crate) fn size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(5);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power as usize];
    format!("{:.*}{unit}", usize::from(power > 0), bytes as f64 / (1_u64 << (10 * power)) as f64)
}
