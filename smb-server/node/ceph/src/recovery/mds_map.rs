//! Reads the plain output of `ceph fs get`: no other format tells of inline data.

use std::io;

/// What a recovery needs to know about a file system whose data is all in objects.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MdsMap {
    pub(crate) ranks: Vec<u32>,
    pub(crate) file_bytes_max: u64,
    /// Which server has each rank. None: a rank has no active one.
    pub(crate) servers: Option<String>,
}

impl MdsMap {
    /// Refuses a file system that has inline data, or may have.
    pub(crate) fn parse(output: &str) -> io::Result<Self> {
        let field = |name: &str| {
            let mut lines = output.lines();
            lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'))
        };
        let unreadable = |name| {
            io::Error::other(format!(
                "unexpected output of `ceph fs get`: no valid {name}"
            ))
        };
        match field("inline_data") {
            Some("disabled") => {}
            Some("enabled") => return Err(io::Error::other("the file system has inline data")),
            _ => return Err(unreadable("inline_data")),
        }
        let ranks =
            field("in").and_then(|all| all.split(',').map(|rank| rank.parse().ok()).collect());
        let size = field("max_file_size").and_then(|size| size.parse().ok());
        let ranks: Vec<u32> = ranks.ok_or_else(|| unreadable("ranks"))?;
        let is_active = output.matches(" state up:active ").count() >= ranks.len();
        Ok(Self {
            ranks,
            servers: field("up").filter(|_| is_active).map(str::to_owned),
            file_bytes_max: size.ok_or_else(|| unreadable("max_file_size"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_are_known_only_while_all_ranks_are_active() {
        let real = include_str!("../../fuzz/corpus/replies/fs-get");
        let servers = |output: &str| MdsMap::parse(output).unwrap().servers;
        assert!(servers(real).unwrap().starts_with("{0="));
        assert_eq!(servers(&real.replace("up:active", "up:replay")), None);
    }

    #[test]
    fn inline_data_must_be_known_to_be_off() {
        let map = |line| MdsMap::parse(&format!("max_file_size\t7\nin\t0,1\n{line}\n"));
        let expected = MdsMap {
            ranks: vec![0, 1],
            file_bytes_max: 7,
            servers: None,
        };
        assert_eq!(map("inline_data\tdisabled").unwrap(), expected);
        for line in [
            "inline_data\tenabled",
            "inline_data\ttrue",
            "inline_data enabled",
            "",
        ] {
            assert!(map(line).is_err(), "{line}");
        }
    }
}
