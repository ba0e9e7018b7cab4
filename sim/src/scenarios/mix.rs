//! What a search runs unless it is told otherwise: both tiers and the scripts, weighted by their cost.

use super::{ALL, CORE, KUBERNETES, MIGRATIONS, ROTTEN_END, Scenario};

/// A generated scenario takes about a CPU second for a seed.
const GENERATED_PLACES: usize = 1;
/// Most scripts take a fifth of that or less.
const SCRIPT_PLACES: usize = 2;

/// The scenarios that have another number of places.
///
/// The core tier's runs are cheap, and get about a quarter of the CPU time. Most presets of `chaos` share its
/// workload, so the other workloads get more places than each of those.
const PLACES: &[(&str, usize)] = &[
    ("core", 80),
    ("catalog", 4),
    ("chaos", 4),
    ("in-doubt", 2),
    ("integrity", 2),
    ("migrations", 3),
    ("everything", 6),
    ("locks", 2),
    ("changes", 2),
    ("together", 2),
    // It is random, and has a reference model.
    ("agents", 5),
    // These scripts cost as much as a generated scenario.
    ("federation", 1),
    ("full-disk", 1),
    ("kubernetes", 1),
    ("migrate", 1),
    // It runs none of the product.
    ("hello", 0),
];

/// The scenarios of `--scenario mix`. A seed's remainder picks one.
pub(crate) fn default_mix() -> Vec<Scenario> {
    // Each scenario's places are spread evenly, so that a short search has the same shares as a long one.
    let mut places = Vec::new();
    for scenario in ALL
        .iter()
        .copied()
        .chain([MIGRATIONS, KUBERNETES, CORE, ROTTEN_END])
    {
        let count = places_of(&scenario);
        let offset = places.len();
        places.extend((0..count).map(|n| ((n * 1_000 + offset * 31 % 1_000) / count, scenario)));
    }

    // Scripts pick their cases by the seed's remainders of 2, 3, 4 and 8, so all of those must occur.
    while places.len().is_multiple_of(2) || places.len().is_multiple_of(3) {
        places.push((0, CORE));
    }

    places.sort_by_key(|(position, _)| *position);
    places.into_iter().map(|(_, scenario)| scenario).collect()
}

fn places_of(scenario: &Scenario) -> usize {
    match PLACES.iter().find(|(name, _)| *name == scenario.name) {
        Some((_, count)) => *count,
        None if scenario.profile.is_some() => GENERATED_PLACES,
        None => SCRIPT_PLACES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mix_has_every_scenario_that_runs_the_product() {
        let mix = default_mix();
        let is_missing = |name: &&str| mix.iter().all(|it| it.name != *name);

        let all = ALL.iter().map(|it| it.name);
        let named = PLACES.iter().map(|(name, _)| *name);
        assert_eq!(
            Vec::from_iter(all.chain(named).filter(is_missing)),
            ["hello"; 2]
        );
    }
}
