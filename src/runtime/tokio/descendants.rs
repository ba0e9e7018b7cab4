//! The process tree.

use super::sys::{PidEntry, system};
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

/// All descendants of `ancestor`. One whose parent exits during the scan may be missed, so repeat until none is left.
pub fn descendants(ancestor: Pid) -> Vec<Descendant> {
    let mut children: BTreeMap<i32, Vec<Descendant>> = BTreeMap::new();
    for PidEntry { id, parent, group } in system().processes() {
        let siblings = children.entry(parent).or_default();
        siblings.push(Descendant { id, group });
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

#[cfg(test)]
mod tests {
    use super::{Descendant, descendants};
    use rustix::process::{Pid, getpid};
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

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
