//! Flags: `--name value`, `--name=value` or `--name`, with one dash or two.

use crate::tools::fault_names;
use sim_record::PlanSyntax;
use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;

/// Other names of flags, which help does not show.
const ALIASES: [(&str, &str); 3] = [
    ("seed", "seeds"),
    ("judgements", "checked"),
    ("require-judged", "require-checked"),
];

/// A flag that a command takes.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// The name without dashes.
    pub name: &'static str,
    /// The placeholder for its value in help; empty if it takes none.
    pub value: &'static str,
    pub about: &'static str,
}

/// Parsed arguments.
#[derive(Debug, Default)]
pub struct Args {
    flags: BTreeMap<&'static str, Vec<String>>,
    /// Positional arguments.
    pub words: Vec<String>,
    /// The command line after `--`, for the commands that run one.
    pub program: Vec<String>,
}

impl Args {
    /// Parses `given` against a command's flags.
    pub fn parse(given: &[String], flags: &[Flag]) -> Result<Args, String> {
        let mut args = Args::default();
        let mut given = given.iter();
        while let Some(word) = given.next() {
            if word == "--" {
                continue; // `cargo sim -- run` and `cargo sim run` are the same
            }
            let Some(dashed) = word.strip_prefix('-').filter(|name| !name.is_empty()) else {
                args.words.push(word.clone());
                continue;
            };
            let dashed = dashed.strip_prefix('-').unwrap_or(dashed);
            let (name, value) = dashed
                .split_once('=')
                .map_or((dashed, None), |(name, value)| {
                    (name, Some(value.to_owned()))
                });
            let find = |name: &str| flags.iter().find(|flag| flag.name == name);
            let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
            let Some(flag) = find(name).or_else(|| find(alias?.1)) else {
                return Err(format!("unknown flag {word:?}{}", nearest(name, flags)));
            };
            let value = match (flag.value, value) {
                ("", None) => String::new(),
                ("", Some(_)) => return Err(format!("flag --{name} takes no value")),
                (_, Some(value)) => value,
                (what, None) => given
                    .next()
                    .cloned()
                    .ok_or_else(|| format!("flag --{name} needs {what}"))?,
            };
            args.flags.entry(flag.name).or_default().push(value);
        }
        Ok(args)
    }

    /// The arguments as a shell reads them, each after a space, without the flags `omitted`.
    pub fn line_without(&self, omitted: &[&str]) -> String {
        self.line_of(self.words.clone(), |name| !omitted.contains(&name))
    }

    /// The same with only the flags `kept`, and without positional arguments.
    pub fn line_with(&self, kept: &[&str]) -> String {
        self.line_of(Vec::new(), |name| kept.contains(&name))
    }

    fn line_of(&self, mut words: Vec<String>, is_kept: impl Fn(&str) -> bool) -> String {
        for (name, values) in self.flags.iter().filter(|(name, _)| is_kept(name)) {
            for value in values {
                words.push(format!("--{name}"));
                words.extend((!value.is_empty()).then(|| value.clone()));
            }
        }
        words.extend((!self.program.is_empty()).then(|| "--".to_owned()));

        words
            .iter()
            .chain(&self.program)
            .map(|word| format!(" {}", quoted(word)))
            .collect()
    }

    /// Whether a flag was given.
    pub fn has(&self, name: &str) -> bool {
        self.flags.contains_key(name)
    }

    /// A flag's text.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.flags.get(name)?.last().map(String::as_str)
    }

    /// A flag's value, written as in a plan file.
    pub fn value<T: PlanSyntax>(&self, name: &str) -> Result<Option<T>, String> {
        self.text(name)
            .map(T::from_words)
            .transpose()
            .map_err(|rule| format!("--{name}: {rule}"))
    }

    /// The values of a flag that may be repeated.
    pub fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        self.flags
            .get(name)
            .into_iter()
            .flatten()
            .map(String::as_str)
    }

    /// The values of a flag that may be repeated or comma-separated.
    pub fn items(&self, name: &str) -> impl Iterator<Item = &str> {
        self.texts(name).flat_map(|text| text.split(','))
    }

    /// [`items`](Self::items) as faults, which may have any of their names. `known` are the names of a `T`.
    pub fn faults<T: PlanSyntax>(&self, name: &str, known: &[&str]) -> Result<Vec<T>, String> {
        let parse = |word| T::from_words(fault_names::among(word, known));
        let faults: Result<_, _> = self.items(name).map(parse).collect();
        faults.map_err(|rule| format!("--{name}: {rule}"))
    }

    /// The one of `choices` that a flag names. Default: the first.
    pub fn one_of(&self, name: &str, choices: &[&'static str]) -> Result<&'static str, String> {
        let given = self.text(name).unwrap_or(choices[0]);
        choices
            .iter()
            .copied()
            .find(|choice| *choice == given)
            .ok_or_else(|| format!("--{name} {given:?} must be {}", choices.join(" or ")))
    }

    /// A flag's number.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        self.text(name)
            .map(|text| {
                text.parse()
                    .map_err(|_| format!("--{name} {text:?} must be a number"))
            })
            .transpose()
    }

    /// A flag's range of seeds, `A..B` without B, or one seed.
    pub fn seeds(&self, name: &str) -> Result<Option<Range<u64>>, String> {
        self.text(name).map(parse_seeds).transpose()
    }
}

/// A range of seeds: `0..50` are fifty of them, `7` is one.
pub fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let wrong = || format!("seeds {text:?} must be a number or a range such as 0..50");
    let (from, to) = match text.split_once("..") {
        Some((from, to)) => (
            from.parse().map_err(|_| wrong())?,
            to.parse().map_err(|_| wrong())?,
        ),
        None => {
            let seed: u64 = text.parse().map_err(|_| wrong())?;
            (seed, seed.checked_add(1).ok_or_else(wrong)?)
        }
    };
    if from < to {
        Ok(from..to)
    } else {
        Err(format!(
            "the range of seeds {text:?} is empty: the end must be above the start"
        ))
    }
}

/// A word as a shell reads it.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn nearest(name: &str, flags: &[Flag]) -> String {
    muster_config::nearest(name, flags.iter().map(|flag| flag.name))
        .map_or_else(String::new, |best| format!("; did you mean --{best}?"))
}

#[cfg(test)]
mod tests {
    use super::{Args, Flag, parse_seeds};

    const FLAGS: &[Flag] = &[
        Flag {
            name: "seeds",
            value: "A..B",
            about: "",
        },
        Flag {
            name: "trace",
            value: "",
            about: "",
        },
    ];

    fn parse(words: &[&str]) -> Result<Args, String> {
        Args::parse(
            &words
                .iter()
                .map(|word| (*word).to_owned())
                .collect::<Vec<_>>(),
            FLAGS,
        )
    }

    #[test]
    fn flags_are_read_with_one_dash_or_two_and_either_form_of_value() {
        for words in [
            &["--", "-seeds", "0..5", "--trace"][..],
            &["--seeds=0..5", "-trace"],
        ] {
            let args = parse(words).unwrap();
            assert_eq!(args.seeds("seeds"), Ok(Some(0..5)));
            assert!(args.has("trace"));
        }
    }

    #[test]
    fn an_unknown_flag_is_named_and_the_nearest_suggested() {
        assert_eq!(
            parse(&["--seds", "1"]).unwrap_err(),
            "unknown flag \"--seds\"; did you mean --seeds?"
        );
        assert_eq!(parse(&["--other"]).unwrap_err(), "unknown flag \"--other\"");
        assert_eq!(
            parse(&["--trace=1"]).unwrap_err(),
            "flag --trace takes no value"
        );
        assert_eq!(parse(&["--seeds"]).unwrap_err(), "flag --seeds needs A..B");
    }

    #[test]
    fn seeds_are_a_range_or_one() {
        assert_eq!(parse_seeds("7"), Ok(7..8));
        assert_eq!(
            parse(&["--seed", "7"]).unwrap().seeds("seeds"),
            Ok(Some(7..8))
        );
        assert!(
            parse_seeds("5..5").is_err()
                && parse_seeds("a..b").is_err()
                && parse_seeds("18446744073709551615").is_err()
        );
    }
}
