//! What the operating system grants each process: memory, open files and cores.

use muster_runtime::OpenFiles;
use sim_record::syntax::Line;
use sim_record::{PlanSyntax, Prng};
use std::collections::BTreeSet;

const MIN_MEMORY_MIB: u32 = 16;
const MIN_FILES: u32 = 64;

/// The descriptors that a process holds besides its connections: standard streams, listeners and the log's files.
const BASE_DESCRIPTORS: usize = 24;

/// The limits of every process in a run. The agent sizes its budgets and pools by them; the world enforces none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostResources {
    /// `None` is unlimited, as for `files`.
    memory_mib: Option<u32>,
    files: Option<u32>,
    cores: u8,
}

impl Default for HostResources {
    fn default() -> HostResources {
        HostResources {
            memory_mib: None,
            files: None,
            cores: 2,
        }
    }
}

impl HostResources {
    /// From a small container to a large machine.
    pub fn generate(seed: u64) -> HostResources {
        let mut rng = Prng::new(seed, "resources", 0);
        HostResources {
            memory_mib: *rng.pick(&[None, Some(64), Some(256), Some(16_384)]),
            files: *rng.pick(&[None, Some(256), Some(1_024), Some(65_536)]),
            cores: *rng.pick(&[1, 2, 16]),
        }
    }

    pub(crate) fn memory_limit(self) -> Option<u64> {
        self.memory_mib.map(|mib| u64::from(mib) << 20)
    }

    pub(crate) fn open_files(self) -> OpenFiles {
        self.files.map_or(OpenFiles::UNLIMITED, |limit| {
            OpenFiles::limited_to(limit as usize)
        })
    }

    pub(crate) fn cores(self) -> usize {
        self.cores.into()
    }
}

impl PlanSyntax for HostResources {
    fn words(&self) -> String {
        let limit = |limit: Option<u32>| limit.map_or("unlimited".to_owned(), |it| it.words());
        format!(
            "memory {} files {} cores {}",
            limit(self.memory_mib),
            limit(self.files),
            self.cores
        )
    }

    fn read(line: &mut Line<'_>) -> Result<HostResources, String> {
        let memory_mib = read_limit(line, "memory", MIN_MEMORY_MIB)?;
        let files = read_limit(line, "files", MIN_FILES)?;

        line.expect("cores")?;
        match line.read()? {
            0 => Err("cores 0 must be at least 1".to_owned()),
            cores => Ok(HostResources {
                memory_mib,
                files,
                cores,
            }),
        }
    }
}

fn read_limit(line: &mut Line<'_>, name: &'static str, min: u32) -> Result<Option<u32>, String> {
    line.expect(name)?;

    let word = line.word("a limit")?;
    match word.parse() {
        Ok(limit) if limit >= min => Ok(Some(limit)),
        _ if word == "unlimited" => Ok(None),
        _ => Err(format!(
            "{name} {word:?} must be `unlimited`, or a whole number from {min} to {}",
            u32::MAX
        )),
    }
}

/// The numbers of a process's sockets. Like a kernel, it assigns the lowest that is free.
#[derive(Debug, Default)]
pub(crate) struct DescriptorTable {
    process: u64,
    assigned: usize,
    freed: BTreeSet<usize>,
}

/// A socket's number, with the process that has it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SocketDescriptor {
    process: u64,
    pub(crate) number: usize,
}

impl DescriptorTable {
    pub(crate) fn open(&mut self, process: u64) -> SocketDescriptor {
        if process != self.process {
            *self = DescriptorTable {
                process,
                ..DescriptorTable::default()
            };
        }

        let number = self.freed.pop_first().unwrap_or_else(|| {
            self.assigned += 1;
            BASE_DESCRIPTORS + self.assigned
        });
        SocketDescriptor { process, number }
    }

    pub(crate) fn close(&mut self, descriptor: SocketDescriptor) {
        if descriptor.process == self.process {
            self.freed.insert(descriptor.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_vary_each_limit_and_each_reads_back() {
        let all = Vec::from_iter((0..100).map(HostResources::generate));

        for resources in &all {
            assert_eq!(
                HostResources::from_words(&resources.words()),
                Ok(*resources)
            );
        }
        assert_eq!(
            BTreeSet::from_iter(all.iter().map(|it| it.memory_limit())).len(),
            4
        );
        assert_eq!(
            BTreeSet::from_iter(all.iter().map(|it| it.open_files().for_clients())).len(),
            4
        );
        assert_eq!(
            BTreeSet::from_iter(all.iter().map(|it| it.cores())).len(),
            3
        );
    }

    #[test]
    fn a_wrong_limit_is_named() {
        for (text, error) in [
            ("memory 1 files 64 cores 1", "memory \"1\" must be"),
            ("memory 64 files many cores 1", "files \"many\" must be"),
            ("memory 64 files 64 cores 0", "cores 0 must be"),
        ] {
            assert!(
                HostResources::from_words(text)
                    .unwrap_err()
                    .starts_with(error),
                "{text}"
            );
        }
    }

    #[test]
    fn the_lowest_free_number_is_next_and_a_new_process_starts_over() {
        let mut table = DescriptorTable::default();
        let [first, second, third] = [(); 3].map(|()| table.open(1));
        table.close(third);
        table.close(first);
        assert_eq!(table.open(1).number, first.number);

        assert_eq!(table.open(2).number, first.number);
        table.close(first);
        assert_eq!(table.open(2).number, second.number);
    }
}
