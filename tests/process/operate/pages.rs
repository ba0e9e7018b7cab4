//! The commands that a page shows.

use super::source;

/// One command in a console block.
#[derive(Debug)]
pub(super) struct Typed {
    /// The number of its step; 0 outside of a list.
    pub(super) step: u32,
    /// The hosts that its prompt names.
    pub(super) hosts: Vec<String>,
    /// With its here-document, if it has one.
    pub(super) line: String,
    /// The output that the page shows.
    pub(super) shown: Vec<String>,
}

impl Typed {
    /// Whether `printed` matches the page, ignoring column widths. `…` stands for the rest of a line.
    pub(super) fn is_shown(&self, printed: &str, localized: impl Fn(&str) -> String) -> bool {
        let narrow = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let fits = |(printed, shown): (&str, &String)| {
            let (printed, shown) = (narrow(printed), narrow(&localized(shown)));
            shown
                .strip_suffix('…')
                .map_or(printed == shown, |beginning| printed.starts_with(beginning))
        };
        printed.lines().count() == self.shown.len() && printed.lines().zip(&self.shown).all(fits)
    }
}

/// The commands below a heading of a page in `docs/`.
pub(super) fn section(page: &str, heading: &str) -> Vec<Typed> {
    let text = source(&format!("docs/{page}"));
    let (_, rest) = text
        .split_once(&format!("\n## {heading}\n"))
        .unwrap_or_else(|| panic!("{page} has no heading {heading}"));
    let mut lines = rest.split("\n## ").next().expect("a first part").lines();
    let (mut found, mut step, mut is_console) = (Vec::<Typed>::new(), 0, false);
    while let Some(whole) = lines.next() {
        let line = whole.trim_start();
        if !whole.is_empty() && !whole.starts_with(' ') && !is_console {
            step = line
                .split_once(". ")
                .and_then(|(number, _)| number.parse().ok())
                .unwrap_or(0);
        }
        match line
            .split_once("$ ")
            .filter(|(prompt, _)| !prompt.contains(' '))
        {
            _ if line.starts_with("```") => is_console = line == "```console",
            _ if !is_console => {}
            None => found
                .last_mut()
                .expect("output follows a command")
                .shown
                .push(line.to_owned()),
            Some((prompt, command)) => {
                let mut line = command.to_owned();
                while command.ends_with("<<EOF") && !line.ends_with("\nEOF") {
                    line = format!(
                        "{line}\n{}",
                        lines.next().expect("the here-document ends").trim_start()
                    );
                }
                found.push(Typed {
                    step,
                    hosts: prompt.split_terminator(',').map(str::to_owned).collect(),
                    line,
                    shown: Vec::new(),
                });
            }
        }
    }
    assert!(!found.is_empty(), "{page} shows no command below {heading}");
    found
}
