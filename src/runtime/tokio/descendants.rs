//! The process tree, from `/proc` (proc(5)).

use rustix::process::Pid;
use std::collections::BTreeMap;

/// A child of a process, or a child of such a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Descendant {
    /// The process ID.
    pub id: Pid,
    /// The ID of its process group.
    pub group: Pid,
}

/// A process with its parent's PID.
type DescendantRow = (Descendant, i32);

/// All descendants of `ancestor`. One whose parent exits during the scan may be missed, so repeat until none is left.
pub fn descendants(ancestor: Pid) -> Vec<Descendant> {
    let mut children: BTreeMap<i32, Vec<Descendant>> = BTreeMap::new();
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    for entry in entries.filter(|entry| {
        entry
            .file_name()
            .as_encoded_bytes()
            .iter()
            .all(u8::is_ascii_digit)
    }) {
        let stat = std::fs::read(entry.path().join("stat")).unwrap_or_default();
        if let Some((process, parent)) = row(&String::from_utf8_lossy(&stat)) {
            children.entry(parent).or_default().push(process);
        }
    }
    let mut found = Vec::new();
    let mut next = children
        .remove(&ancestor.as_raw_nonzero().get())
        .unwrap_or_default();
    while let Some(process) = next.pop() {
        next.extend(
            children
                .remove(&process.id.as_raw_nonzero().get())
                .unwrap_or_default(),
        );
        found.push(process);
    }
    found
}

/// Parses `/proc/<id>/stat`: PID, name in parentheses (which may contain anything), state, parent and group.
fn row(stat: &str) -> Option<DescendantRow> {
    let (id, rest) = stat.split_once(' ')?;
    let mut fields = rest
        .rsplit_once(')')?
        .1
        .split_whitespace()
        .skip(1)
        .map(|field| field.parse::<i32>().ok());
    let (parent, group) = (fields.next()??, fields.next()??);

    // A kernel thread has the group 0, and a process that is being reaped -1.
    if group <= 0 {
        return None;
    }

    Some((
        Descendant {
            id: Pid::from_raw(id.parse().ok()?)?,
            group: Pid::from_raw(group)?,
        },
        parent,
    ))
}

#[cfg(test)]
mod tests {
    use super::{Descendant, descendants, row};
    use rustix::process::{Pid, getpid};
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    #[test]
    fn a_process_may_be_named_anything() {
        let process = |id, group| Descendant {
            id: Pid::from_raw(id).unwrap(),
            group: Pid::from_raw(group).unwrap(),
        };
        assert_eq!(
            row("12 (a) S 1 (b) R 7 5 5 0 -1"),
            Some((process(12, 5), 7))
        );
        assert_eq!(
            (row("2 (kthreadd) S 0 0 0 0"), row("12 (a"), row("")),
            (None, None, None)
        );
    }

    #[test]
    fn a_process_that_is_being_reaped_is_skipped() {
        assert_eq!(row("12 (a) X 0 -1 -1 0 -1"), None);
    }

    #[test]
    fn what_a_child_started_in_another_session_is_found() {
        // The shell waits for its child, which waits for EOF on stdin. A shell would not give stdin to a background
        // command by default.
        let mut shell = Command::new("sh");
        shell
            .args([
                "-c",
                "exec 3<&0; setsid sh -c 'echo $$; read line' <&3 & wait",
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = shell.spawn().expect("a shell");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("a pipe"))
            .read_line(&mut line)
            .expect("a number");
        let started = Pid::from_raw(line.trim().parse().expect("a number")).expect("a process");
        let id = Pid::from_raw(i32::try_from(child.id()).expect("a number")).expect("a process");
        let found = descendants(id);
        assert!(
            found.contains(&Descendant {
                id: started,
                group: started
            }),
            "{started:?} in {found:?}"
        );
        assert!(descendants(getpid()).len() > found.len());
        drop(child.stdin.take());
        child.wait().expect("our own child");
    }
}
