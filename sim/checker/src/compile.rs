//! Compiles operations into search steps. Keys that no transaction or session connects are searched separately.

use crate::Table;
use crate::history::{Action, Found, History, Nanos, Operation, Outcome, SessionRules, Verb};
use crate::initial::INITIAL_CLIENT;
use crate::store::{ABSENT, ANY, Appends, Cell, Effect, NAMELESS, NOBODY};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Whether and when a step must be linearized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Between its invocation and its response.
    Required,
    /// Between its invocation and its response, or never: a write that the counterexample does not need.
    Possible,
    /// Any time after its invocation, or never: its outcome is unknown.
    Unanswered,
}

/// One operation, ready to be searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// The position of its operation in the history.
    pub source: usize,
    /// Index into [`Problem::deeds`]. Steps with the same index are interchangeable.
    pub deed: u32,
    /// Whether it must be linearized.
    pub need: Need,
    /// Earliest linearization point.
    pub invoked: Nanos,
    /// Latest linearization point.
    pub returned: Nanos,
}

/// The conditions and effects of a step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Deed {
    /// Each cell with a condition or an effect on it. A counter comes last.
    pub effects: Box<[(u32, Effect)]>,
    /// Whether one of its conditions failed.
    pub is_refused: bool,
}

impl Deed {
    /// Whether it can change the store.
    pub fn writes(&self) -> bool {
        !self.is_refused && self.effects.iter().any(|(_, effect)| effect.writes())
    }

    /// The counter that it increments, if any.
    pub fn counter(&self) -> Option<u32> {
        let (cell, effect) = self.effects.last()?;
        matches!(effect, Effect::Increment(_)).then_some(*cell)
    }
}

/// Keys and sessions that have to be searched together.
#[derive(Debug, Default)]
pub struct Problem {
    /// The keys, sorted.
    pub keys: Vec<Arc<str>>,
    /// The cells before the first operation.
    pub start: Vec<Cell>,
    /// Whether some cells are sessions.
    pub has_sessions: bool,
    /// The cell that each value belongs to, by the value's number.
    pub cell_of: Vec<u32>,
    /// What appending does to the values that matter.
    pub appends: Arc<Appends>,
    /// The distinct conditions and effects, which steps refer to by index.
    pub deeds: Vec<Deed>,
    /// The steps by the time of their response; those without one by the time of their request.
    pub steps: Vec<Step>,
}

impl Problem {
    /// The conditions and effects of `step`.
    pub fn deed(&self, step: &Step) -> &Deed {
        &self.deeds[step.deed as usize]
    }

    /// The name used in reports.
    pub fn name(&self) -> Arc<str> {
        const NAMED: usize = 4;
        let more = if self.keys.len() > NAMED {
            format!(" and {} more", self.keys.len() - NAMED)
        } else {
            String::new()
        };
        (self.keys[..self.keys.len().min(NAMED)].join(", ") + &more).into()
    }
}

/// Partitions a history into independent problems. Failed requests, unanswered reads and stale reads are omitted.
///
/// `write_counts` is empty, or has for each operation the number of writes that its key had afterwards, where known.
pub fn problems(history: &History, write_counts: &[Option<u64>]) -> Vec<Problem> {
    let groups = groups(history);
    let compile = |sources: Vec<usize>| {
        let compiler = Compiler {
            write_counts,
            ..Compiler::default()
        };
        compiler.compile(history, &sources)
    };
    groups.into_iter().map(compile).collect()
}

/// The positions of the operations that have to be searched together.
fn groups(history: &History) -> Vec<Vec<usize>> {
    let mut ties = Ties::default();
    let firsts: Vec<(usize, usize)> = history
        .operations
        .iter()
        .enumerate()
        .filter(|(_, it)| is_judged(it))
        .map(|(at, it)| (at, ties.tie(it)))
        .collect();

    let mut groups = vec![Vec::new(); ties.parents.len()];
    for (at, first) in firsts {
        groups[ties.root(first)].push(at);
    }
    groups.retain(|group| !group.is_empty());
    groups
}

/// Whether the search must or may linearize the operation.
pub fn is_judged(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Failed => false,
        Outcome::Unknown => operation.action.writes(),
        Outcome::Wrote { .. } | Outcome::Read { .. } => operation.is_linearizable(),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Subject<'a> {
    Key(&'a Arc<str>),
    Session(&'a Arc<str>),
    /// The number of writes of a key.
    Counter(&'a Arc<str>),
}

fn subjects(operation: &Operation) -> impl Iterator<Item = Subject<'_>> {
    let clauses = operation.action.clauses();
    let of_clauses = clauses.iter().flat_map(|clause| match &clause.verb {
        Verb::CreateSession(_) | Verb::DestroySession => {
            [Some(Subject::Session(&clause.key)), None]
        }
        Verb::Acquire(id) | Verb::Release(id) | Verb::ReadHolder(Some(id)) => {
            [Some(Subject::Key(&clause.key)), Some(Subject::Session(id))]
        }
        _ => [Some(Subject::Key(&clause.key)), None],
    });
    clauses
        .is_empty()
        .then_some(Subject::Key(&operation.key))
        .into_iter()
        .chain(of_clauses.flatten())
}

/// Union-find over the keys and sessions that operations connect.
#[derive(Default)]
struct Ties<'a> {
    numbers: Table<Subject<'a>, usize>,
    parents: Vec<usize>,
}

impl<'a> Ties<'a> {
    /// Unites the subjects of an operation and returns one of them.
    fn tie(&mut self, operation: &'a Operation) -> usize {
        let mut common = None;
        for subject in subjects(operation) {
            let number = *self.numbers.entry(subject).or_insert(self.parents.len());
            self.parents
                .extend((number == self.parents.len()).then_some(number));
            let root = self.root(number);
            self.parents[root] = *common.get_or_insert(root);
        }
        common.expect("an operation has a key")
    }

    fn root(&mut self, mut number: usize) -> usize {
        while self.parents[number] != number {
            self.parents[number] = self.parents[self.parents[number]];
            number = self.parents[number];
        }
        number
    }
}

/// A value that some operation reads or compares.
#[derive(Debug, Clone, Copy)]
struct Value {
    number: u32,
    writers: u32,
    /// The version that readers saw it with: 0 if none did, `None` if they saw several.
    version: Option<u64>,
}

#[derive(Default)]
struct Compiler<'a> {
    problem: Problem,
    cells: Table<Subject<'a>, u32>,
    values: Table<(u32, &'a str), Value>,
    /// The position in [`Problem::appends`] of each suffix of a cell.
    suffixes: Table<(u32, &'a str), u32>,
    /// The values that operations read or compare, in the order of their numbers.
    texts: Vec<(u32, &'a str)>,
    /// The value that each version of a cell was read with.
    versions: Table<(u32, u64), u32>,
    /// The rules of each session, and the keys that it tried to lock.
    sessions: Table<u32, (SessionRules, Vec<u32>)>,
    deeds: Table<Deed, u32>,
    write_counts: &'a [Option<u64>],
}

impl<'a> Compiler<'a> {
    fn compile(mut self, history: &'a History, sources: &[usize]) -> Problem {
        let operations = || sources.iter().map(|at| (*at, &history.operations[*at]));
        self.problem.cell_of = vec![0; NAMELESS as usize + 1];
        operations().for_each(|(_, operation)| self.learn(operation));
        self.learn_appends(operations().flat_map(|(_, operation)| operation.appends()));
        self.texts = Vec::new();

        for (key, value) in operations()
            .filter(|(_, it)| !it.is_refused())
            .flat_map(|(_, it)| it.puts())
        {
            let cell = self.cell(Subject::Key(key));
            self.values
                .entry((cell, value))
                .and_modify(|value| value.writers += 1);
        }

        self.problem.steps.reserve_exact(sources.len());
        operations().for_each(|(source, operation)| self.add(source, operation));
        self.finish()
    }

    fn finish(self) -> Problem {
        let mut problem = self.problem;
        drop((self.values, self.versions));

        problem.deeds = vec![Deed::default(); self.deeds.len()];
        for (deed, number) in self.deeds {
            problem.deeds[number as usize] = deed;
        }

        problem
            .steps
            .sort_by_key(|step| (step.returned, step.invoked));
        problem.keys.sort();

        // A history may have a million problems of one key each.
        problem.keys.shrink_to_fit();
        problem.start.shrink_to_fit();
        problem
    }

    fn cell(&mut self, subject: Subject<'a>) -> u32 {
        *self.cells.entry(subject).or_insert_with(|| {
            let problem = &mut self.problem;
            let start = match subject {
                Subject::Key(key) => {
                    problem.keys.push(key.clone());
                    Cell::EMPTY
                }
                // A session that the history does not create existed before it.
                Subject::Session(_) => {
                    problem.has_sessions = true;
                    Cell {
                        value: NAMELESS,
                        ..Cell::EMPTY
                    }
                }
                Subject::Counter(_) => Cell::NO_WRITES,
            };
            problem.start.push(start);
            problem.start.len() as u32 - 1
        })
    }

    fn learn(&mut self, operation: &'a Operation) {
        if let Outcome::Read {
            found: Some(found), ..
        } = &operation.outcome
        {
            self.name(&operation.key, &found.value, found.modify);
        }
        for clause in operation.action.clauses() {
            match &clause.verb {
                Verb::Read(Some(found)) if has_results(operation) => {
                    self.name(&clause.key, &found.value, found.modify)
                }
                Verb::CheckValue(Some(value)) => self.name(&clause.key, value, 0),
                Verb::CreateSession(rules) => {
                    let session = self.cell(Subject::Session(&clause.key));
                    self.problem.start[session as usize] = Cell::EMPTY;
                    self.sessions.entry(session).or_default().0 = *rules;
                }
                Verb::Acquire(id) => {
                    let (key, session) = (
                        self.cell(Subject::Key(&clause.key)),
                        self.cell(Subject::Session(id)),
                    );
                    let locks = &mut self.sessions.entry(session).or_default().1;
                    locks.extend((!locks.contains(&key)).then_some(key));
                }
                _ => {}
            }
        }
    }

    /// Names every value from which appends lead to one that is read. All other values are alike, so the search does
    /// not tell apart the `n!` orders of `n` appends that nobody observes.
    fn learn_appends(&mut self, all: impl Iterator<Item = (&'a Arc<str>, &'a Arc<str>)>) {
        // For each cell, the number of appends and the lengths of their suffixes.
        let mut cells: BTreeMap<u32, (usize, BTreeSet<usize>)> = BTreeMap::new();
        for (key, suffix) in all {
            let (cell, next) = (self.cell(Subject::Key(key)), self.suffixes.len() as u32);
            self.suffixes.entry((cell, suffix)).or_insert(next);
            let (count, lengths) = cells.entry(cell).or_default();
            *count += 1;
            lengths.insert(suffix.len());
        }
        let mut appends = vec![Vec::new(); self.suffixes.len()];
        let mut waiting: VecDeque<_> = self
            .texts
            .iter()
            .filter_map(|(cell, text)| Some((*cell, *text, cells.get(cell)?.0)))
            .collect();
        while let Some((cell, text, appends_left)) = waiting.pop_front() {
            for length in cells[&cell]
                .1
                .range(..=text.len())
                .filter(|_| appends_left > 0)
            {
                let Some((prefix, suffix)) = text.split_at_checked(text.len() - length) else {
                    continue;
                };
                let Some(suffix) = self.suffixes.get(&(cell, suffix)).copied() else {
                    continue;
                };
                waiting.extend((!self.values.contains_key(&(cell, prefix))).then_some((
                    cell,
                    prefix,
                    appends_left - 1,
                )));
                let (before, after) = (self.value(cell, prefix).number, self.value(cell, text));
                after.writers += 1;
                appends[suffix as usize].push((before, after.number));
                appends[suffix as usize]
                    .extend(prefix.is_empty().then_some((ABSENT, after.number)));
            }
        }
        appends.iter_mut().for_each(|pairs| pairs.sort_unstable());
        self.problem.appends = Arc::new(appends);
    }

    fn value(&mut self, cell: u32, text: &'a str) -> &mut Value {
        self.values.entry((cell, text)).or_insert_with(|| {
            self.problem.cell_of.push(cell);
            self.texts.push((cell, text));
            Value {
                number: self.problem.cell_of.len() as u32 - 1,
                writers: 0,
                version: Some(0),
            }
        })
    }

    fn name(&mut self, key: &'a Arc<str>, text: &'a str, version: u64) {
        let cell = self.cell(Subject::Key(key));
        let value = self.value(cell, text);
        if version != 0 {
            value.version = value
                .version
                .filter(|known| *known == 0 || *known == version)
                .map(|_| version);
            let number = value.number;
            let owner = self.versions.entry((cell, version)).or_insert(number);
            *owner = if *owner == number { *owner } else { ANY };
        }
    }

    fn add(&mut self, source: usize, operation: &'a Operation) {
        let mut effects = self.effects(operation);
        effects.extend(self.count(source, operation));
        let deed = Deed {
            effects: effects.into(),
            is_refused: operation.is_refused(),
        };
        let (invoked, returned) = (operation.invoked, operation.returned());
        self.push(source, deed, invoked, returned);
        for clause in operation.action.clauses() {
            if let Verb::CreateSession(SessionRules { expires: true, .. }) = clause.verb {
                // Its expiry is modelled as a destroy request with an unknown outcome.
                let effects = self.end_of(&clause.key).into();
                self.push(
                    source,
                    Deed {
                        effects,
                        is_refused: false,
                    },
                    invoked,
                    None,
                );
            }
        }
    }

    /// What an operation requires of the counter of its key, and does to it.
    fn count(&mut self, source: usize, operation: &'a Operation) -> Option<(u32, Effect)> {
        if self.write_counts.is_empty() || operation.is_refused() {
            return None;
        }

        let count = self.write_counts.get(source).copied().flatten();
        let version = count.map(|count| count.saturating_add(1));
        let effect = if operation.client == INITIAL_CLIENT {
            // Any number of writes may have led to an initial value.
            Effect::Delete
        } else if operation.action.writes() {
            Effect::Increment(version.unwrap_or(0))
        } else {
            Effect::HasCount(version?)
        };
        Some((self.cell(Subject::Counter(&operation.key)), effect))
    }

    fn push(&mut self, source: usize, deed: Deed, invoked: Nanos, returned: Option<Nanos>) {
        let next = self.deeds.len() as u32;
        let deed = *self.deeds.entry(deed).or_insert(next);
        let need = if returned.is_some() {
            Need::Required
        } else {
            Need::Unanswered
        };
        self.problem.steps.push(Step {
            source,
            deed,
            need,
            invoked,
            returned: returned.unwrap_or(Nanos::MAX),
        });
    }

    fn effects(&mut self, operation: &'a Operation) -> Vec<(u32, Effect)> {
        if let Action::Transaction(clauses) = &operation.action {
            let is_told = |verb: &Verb| {
                has_results(operation) || !matches!(verb, Verb::Read(_) | Verb::ReadHolder(_))
            };
            return clauses
                .iter()
                .filter(|it| is_told(&it.verb))
                .flat_map(|it| self.of_clause(&it.key, &it.verb))
                .collect();
        }
        let cell = self.cell(Subject::Key(&operation.key));
        match (&operation.action, &operation.outcome) {
            (Action::Put { value }, _) => vec![(cell, self.write(cell, value))],
            (Action::Cas { value, expect }, _) => vec![
                (cell, self.has_version(cell, *expect, false)),
                (cell, self.write(cell, value)),
            ],
            (Action::Delete, _) => vec![(cell, Effect::Delete)],
            (Action::DeleteCas { expect }, _) => vec![
                (cell, self.has_version(cell, *expect, true)),
                (cell, Effect::Delete),
            ],
            (_, Outcome::Read { found, .. }) => vec![(cell, self.shows(cell, found.as_ref()))],
            (Action::Get { .. } | Action::Transaction(_), _) => Vec::new(),
        }
    }

    fn of_clause(&mut self, key: &'a Arc<str>, verb: &'a Verb) -> Vec<(u32, Effect)> {
        let is_of_session = matches!(verb, Verb::CreateSession(_) | Verb::DestroySession);
        let cell = self.cell(if is_of_session {
            Subject::Session(key)
        } else {
            Subject::Key(key)
        });
        let effect = match verb {
            Verb::Put(value) => self.write(cell, value),
            Verb::Append(suffix) => Effect::Append(self.suffixes[&(cell, &**suffix)]),
            Verb::Delete => Effect::Delete,
            Verb::Read(found) => self.shows(cell, found.as_ref()),
            Verb::ReadHolder(id) => Effect::HeldBy(
                id.as_ref()
                    .map_or(NOBODY, |id| self.cell(Subject::Session(id))),
            ),
            Verb::CheckValue(value) => Effect::Holds {
                value: value.as_ref().map_or(ABSENT, |it| self.number(cell, it)),
                version: 0,
            },
            Verb::CheckIndex(index) => self.has_version(cell, *index, false),
            Verb::Acquire(id) => Effect::Acquire(self.cell(Subject::Session(id))),
            Verb::Release(id) => Effect::Release(self.cell(Subject::Session(id))),
            Verb::CreateSession(_) => Effect::Write {
                value: NAMELESS,
                version: 0,
            },
            Verb::DestroySession => return self.end_of(key),
        };
        vec![(cell, effect)]
    }

    fn end_of(&mut self, id: &'a Arc<str>) -> Vec<(u32, Effect)> {
        let session = self.cell(Subject::Session(id));
        let (rules, locks) = self.sessions.entry(session).or_default();
        let abandoned = locks.iter().map(|key| {
            (
                *key,
                Effect::Abandon {
                    session,
                    deletes: rules.deletes,
                },
            )
        });
        abandoned.chain([(session, Effect::Delete)]).collect()
    }

    fn number(&self, cell: u32, text: &str) -> u32 {
        self.values
            .get(&(cell, text))
            .map_or(NAMELESS, |value| value.number)
    }

    fn shows(&self, cell: u32, found: Option<&Found>) -> Effect {
        let (value, version) = found.map_or((ABSENT, 0), |found| {
            (self.number(cell, &found.value), found.modify)
        });
        Effect::Holds { value, version }
    }

    fn write(&self, cell: u32, text: &str) -> Effect {
        let Some(value) = self.values.get(&(cell, text)) else {
            return Effect::Write {
                value: NAMELESS,
                version: 0,
            };
        };
        // The end of a session gives its keys new versions with their old values.
        let is_own = value.writers == 1 && !self.problem.has_sessions;
        Effect::Write {
            value: value.number,
            version: value.version.filter(|_| is_own).unwrap_or(0),
        }
    }

    fn has_version(&self, cell: u32, version: u64, or_is_absent: bool) -> Effect {
        match version {
            0 => Effect::Holds {
                value: ABSENT,
                version: 0,
            },
            _ => Effect::HasVersion {
                version,
                value: self.versions.get(&(cell, version)).copied().unwrap_or(ANY),
                or_is_absent,
            },
        }
    }
}

fn has_results(operation: &Operation) -> bool {
    matches!(operation.outcome, Outcome::Wrote { took: true, .. })
}
