//! Planted faults: deliberate bugs that prove that the invariants can fail.

mod table;

pub use table::ALL;
use table::{HARMLESS, RETIRED};

use crate::{FaultKind, Feature, ScenarioOverrides};
use sim_record::Violation;

/// A deliberate bug, and how it must be detected.
#[derive(Debug, Clone, Copy)]
pub struct Planted {
    /// The name for `--plant`.
    pub name: &'static str,
    /// The name in the product's code. Differs from `name` if one bug is listed for a second scenario.
    pub switch: &'static str,
    /// A one-line description of the bug.
    pub about: &'static str,
    /// The scenario that triggers it.
    pub scenario: &'static str,
    /// Overrides that make it trigger more often.
    pub overrides: Option<ScenarioOverrides>,
    /// Whether its plans keep the features that they draw. Most bugs are found sooner without.
    pub needs_features: bool,
    /// A feature that all its plans get.
    pub feature: Option<Feature>,
    /// The invariants of which at least one must be violated.
    pub caught_by: &'static [&'static str],
    /// It must be detected within this many seeds from 0. Zero if only its plan in `sim/regressions/` triggers it.
    pub seeds: u64,
}

const fn planted(
    name: &'static str,
    scenario: &'static str,
    caught_by: &'static [&'static str],
    seeds: u64,
) -> Planted {
    Planted {
        name,
        switch: name,
        about: "",
        scenario,
        overrides: None,
        needs_features: false,
        feature: None,
        caught_by,
        seeds,
    }
}

impl Planted {
    const fn about(self, about: &'static str) -> Planted {
        Planted { about, ..self }
    }

    const fn with_overrides(self, overrides: ScenarioOverrides) -> Planted {
        Planted {
            overrides: Some(overrides),
            ..self
        }
    }

    const fn only(self, kinds: &'static [FaultKind]) -> Planted {
        self.with_overrides(ScenarioOverrides::only(kinds))
    }

    const fn with_features(self) -> Planted {
        Planted {
            needs_features: true,
            ..self
        }
    }

    const fn under(self, feature: Feature) -> Planted {
        Planted {
            feature: Some(feature),
            ..self
        }
    }

    const fn by_switch(self, switch: &'static str) -> Planted {
        Planted { switch, ..self }
    }

    /// The planted fault called `name`.
    pub fn find(name: &str) -> Result<&'static Planted, String> {
        let names = || {
            ALL.iter()
                .map(|planted| planted.name)
                .collect::<Vec<_>>()
                .join(", ")
        };
        ALL.iter()
            .chain(HARMLESS)
            .find(|planted| planted.name == name)
            .ok_or_else(|| format!("there is no fault {name:?} to plant; there are {}", names()))
    }

    /// [`Planted::find`] for a name from a user. A retired name gives `None` and a notice on stderr.
    pub fn find_unless_retired(name: &str) -> Result<Option<&'static Planted>, String> {
        if !RETIRED.contains(&name) {
            return Planted::find(name).map(Some);
        }
        eprintln!("note: the planted bug {name} is retired; running without it");
        Ok(None)
    }

    /// The first violation of an invariant in `caught_by`.
    pub fn catch<'a>(&self, violations: &'a [Violation]) -> Option<&'a Violation> {
        violations
            .iter()
            .find(|violation| self.caught_by.contains(&violation.id))
    }
}

#[cfg(test)]
mod tests {
    use super::{ALL, HARMLESS, Planted};
    use crate::rare::{BUGGIFY_POINTS, PLACES};
    use std::collections::BTreeSet;
    use std::path::Path;

    fn sources(path: &Path) -> String {
        match std::fs::read_dir(path) {
            Ok(entries) => entries
                .map(|entry| sources(&entry.unwrap().path()))
                .collect(),
            Err(_) => std::fs::read_to_string(path).unwrap_or_default(),
        }
    }

    #[test]
    fn a_retired_name_is_accepted_and_plants_nothing() {
        let find = |name| {
            Planted::find_unless_retired(name).map(|found| found.map(|planted| planted.name))
        };
        assert_eq!(
            [find("stop-is-error"), find("own-lease")],
            [Ok(None), Ok(Some("own-lease"))]
        );
        assert!(find("no-such-fault").is_err());
    }

    #[test]
    fn the_tables_have_every_name_that_the_product_asks_for() {
        let product = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src"));
        let names = |calls: &[&str]| -> BTreeSet<&str> {
            let asked = calls.iter().flat_map(|call| {
                product
                    .split(&format!("{call}("))
                    .skip(1)
                    .collect::<Vec<_>>()
            });

            // rustfmt may put the name on a line of its own.
            asked
                .filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next())
                .collect()
        };
        let unlisted = &names(&["if_planted!", "is_planted", "is_planted_every"])
            - &ALL
                .iter()
                .chain(HARMLESS)
                .map(|planted| planted.switch)
                .collect();
        assert_eq!(unlisted, BTreeSet::new());
        assert_eq!(
            names(&[" bound", "is_at_bound", "takes_rare_turn"]),
            BUGGIFY_POINTS.iter().map(|(name, _)| *name).collect()
        );
        assert_eq!(
            names(&[
                " reached",
                "!reached",
                "::reached",
                "springs_trap",
                "is_at_bound",
                "takes_rare_turn"
            ]),
            BUGGIFY_POINTS
                .iter()
                .chain(PLACES)
                .map(|(name, _)| *name)
                .collect()
        );
    }
}
