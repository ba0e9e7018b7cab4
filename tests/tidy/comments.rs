//! The maximum width of comments.

use super::Breach;
use super::source::Source;

/// The last column of a comment. rustfmt holds code to its width and leaves comments as they are.
pub const LAST_COLUMN: usize = 120;

/// Comments on lines of their own that go beyond [`LAST_COLUMN`]. A trailing comment counts as code.
pub fn breaches(source: &Source) -> Vec<Breach> {
    let comments = source
        .text
        .lines()
        .zip(1..)
        .filter(|(line, _)| line.trim_start().starts_with("//"));
    let widths = comments.map(|(line, number)| (line.chars().count(), number));
    let wide = widths.filter(|(width, _)| *width > LAST_COLUMN);
    wide.map(|(width, number)| {
        Breach::at(
            source,
            number,
            format!("a comment ends at column {width}, after {LAST_COLUMN}"),
        )
    })
    .collect()
}
