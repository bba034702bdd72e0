//! What can be wrong with the text of Samba's configuration.

/// Why Samba's configuration or share permissions cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SambaError {
    /// A line of smb.conf is invalid.
    #[error("line {number}: {source}")]
    Line {
        /// Its number, from 1.
        number: usize,
        /// What is wrong with the line.
        source: SyntaxError,
    },
    /// This line of `sharesec` is invalid.
    #[error("{0:?} is not a sharesec entry")]
    Permission(String),
}

/// What is wrong with a line of smb.conf.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    /// A section header has no end.
    #[error("a section header must end with ]")]
    Header,
    /// A setting has no equals sign.
    #[error("write a setting as NAME = VALUE")]
    NoValue,
    /// A switch has another value.
    #[error("{name} must be yes or no, not {value:?}")]
    Switch {
        /// The setting.
        name: String,
        /// Its value.
        value: String,
    },
}
