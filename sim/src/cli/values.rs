//! Parsers of the values of flags. An error is the rule that was broken: clap adds the flag and the value.

use crate::tools::fault_names;
use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};
use sim_record::PlanSyntax;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

/// A range of seeds: `0..50` are fifty of them, `7` is one.
pub(super) fn seeds(text: &str) -> Result<Range<u64>, &'static str> {
    const RULE: &str = "must be a number or a range such as 0..50";
    let number = |text: &str| text.parse::<u64>().map_err(|_| RULE);

    let Some((from, to)) = text.split_once("..") else {
        let seed = number(text)?;
        return Ok(seed..seed.checked_add(1).ok_or(RULE)?);
    };

    let seeds = number(from)?..number(to)?;
    if seeds.is_empty() {
        return Err("the range is empty: its end must be above its start");
    }
    Ok(seeds)
}

pub(super) fn number_in<T>(range: RangeInclusive<u64>) -> RangedU64ValueParser<T>
where
    T: TryFrom<u64> + Clone + Send + Sync,
{
    RangedU64ValueParser::new().range(range)
}

pub(super) fn time_in(range: RangeInclusive<Duration>) -> impl TypedValueParser<Value = Duration> {
    move |text: &str| {
        let time = Duration::from_words(text)?;
        if !range.contains(&time) {
            let (min, max) = (range.start(), range.end());
            return Err(format!("must be from {min:?} to {max:?}"));
        }
        Ok(time)
    }
}

/// One of some words, each with its meaning. Help lists them.
pub(super) fn one_of<T, const N: usize>(
    choices: [(&'static str, T); N],
) -> impl TypedValueParser<Value = T>
where
    T: Copy + Send + Sync + 'static,
{
    PossibleValuesParser::new(choices.map(|(word, _)| word)).map(move |given| {
        let chosen = choices.iter().find(|(word, _)| *word == given);
        chosen.expect("clap has checked the word").1
    })
}

/// One of `all` faults, by its `name` or a synonym.
pub(super) fn fault_among<T>(
    all: impl IntoIterator<Item = T>,
    name: fn(&T) -> &'static str,
) -> impl TypedValueParser<Value = T>
where
    T: Copy + Send + Sync + 'static,
{
    let all = Vec::from_iter(all);
    let names = Vec::from_iter(all.iter().map(name));

    move |word: &str| {
        let word = fault_names::among(word, &names);
        let found = all.iter().copied().find(|fault| name(fault) == word);
        found.ok_or_else(|| format!("must be one of {}", names.join(", ")))
    }
}
