//! The SVG writer behind the diagrams of the quorate crates. It is not part of the public API.
//!
//! Text is escaped. Attributes are markup, so they must not hold a user's text.

use alloc::string::String;
use core::fmt::{Arguments, Display, Write};

/// An SVG document under construction, with one top-level element per line.
#[derive(Debug)]
pub struct Svg {
    text: String,
    is_in_group: bool,
}

impl Svg {
    /// Starts a document. `attributes` are those of the root element, besides its namespace and view box.
    pub fn new(width: f64, height: f64, attributes: impl Display) -> Self {
        let mut svg = Self { text: String::new(), is_in_group: false };
        svg.markup(format_args!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0} {height:.0}" {attributes}>"#
        ));
        svg
    }

    /// Adds an element without content.
    pub fn shape(&mut self, name: &str, attributes: impl Display) {
        self.markup(format_args!("<{name} {attributes}/>"));
    }

    /// Adds a `text` element.
    pub fn text(&mut self, attributes: impl Display, text: &str) {
        self.markup(format_args!("<text {attributes}>{}</text>", escape(text)));
    }

    /// Adds an element that has text but no attributes, such as `title` or `style`.
    pub fn plain(&mut self, name: &str, text: &str) {
        self.markup(format_args!("<{name}>{}</{name}>", escape(text)));
    }

    /// Adds a `g` element that holds what `content` adds.
    pub fn group(&mut self, attributes: impl Display, content: impl FnOnce(&mut Self)) {
        let outer = core::mem::replace(&mut self.is_in_group, true);
        self.markup(format_args!("<g {attributes}>"));
        content(self);
        self.is_in_group = outer;
        self.markup(format_args!("</g>"));
    }

    /// Adds markup without escaping it.
    pub fn markup(&mut self, markup: Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{markup}{}", if self.is_in_group { "" } else { "\n" });
    }

    /// Ends the document.
    pub fn finish(self) -> String {
        self.text + "</svg>\n"
    }
}

/// Truncates `text` to `max_chars` characters, ending in an ellipsis.
pub fn truncate(text: &str, max_chars: usize) -> String {
    match text.chars().nth(max_chars) {
        Some(_) => text.chars().take(max_chars.saturating_sub(1)).chain(['…']).collect(),
        None => text.into(),
    }
}

/// Escapes XML markup and replaces the characters that XML forbids.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '&' => escaped.push_str("&amp;"),
            '"' => escaped.push_str("&quot;"),
            '\t' | '\n' | '\r' => escaped.push(' '),
            '\u{fffe}' | '\u{ffff}' => escaped.push('\u{fffd}'),
            other if other.is_control() => escaped.push('\u{fffd}'),
            other => escaped.push(other),
        }
    }
    escaped
}
