//! Tables as Consul prints them: columns padded and two spaces apart, no borders, nothing after the last column.

use muster_model::visible;
use std::borrow::Cow;

/// Renders rows, the header first. Control characters are escaped, so each row is one line.
pub(super) fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let rows: Vec<[Cow<'_, str>; N]> = rows
        .iter()
        .map(|row| std::array::from_fn(|column| visible(&row[column])))
        .collect();
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let mut text = String::new();
    for row in &rows {
        let cells = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:<width$}"));
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

pub(super) fn header<const N: usize>(names: [&str; N]) -> [String; N] {
    names.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::{header, table};

    #[test]
    fn columns_are_padded_and_two_spaces_apart() {
        let rows = [
            header(["Node", "Address", "Status"]),
            header(["a-long-name", "1.2.3.4:8301", ""]),
        ];
        assert_eq!(
            table(&rows),
            "Node         Address       Status\na-long-name  1.2.3.4:8301\n"
        );
        let rows = [
            header(["Name", "Tags"]),
            ["a\nb\x1b[2J".to_owned(), "é".to_owned()],
        ];
        assert_eq!(table(&rows), "Name         Tags\na\\nb\\x1b[2J  é\n");
    }
}
