//! Why an option of a share or of the cluster is refused.

/// Why `NAME=VALUE` is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    /// No option has this name.
    #[error("unknown option {name:?}; valid options: {valid}")]
    Unknown {
        /// The name.
        name: String,
        /// The names of all options.
        valid: String,
    },
    /// This word is no level of encryption.
    #[error("encryption={0}: write encryption=required, desired or offered")]
    Encryption(String),
    /// A protection is either required or offered.
    #[error("{name}={value}: write {name}=required or {name}=offered")]
    Demand {
        /// The option.
        name: String,
        /// The text.
        value: String,
    },
    /// A setting of the cluster is a number.
    #[error("{name}={value}: write {name}=NUMBER ({unit})")]
    Number {
        /// The option.
        name: String,
        /// The text.
        value: String,
        /// What the number means.
        unit: &'static str,
    },
    /// A setting of the cluster is a switch.
    #[error("{name}={value}: write {name}=on or {name}=off")]
    Switch {
        /// The option.
        name: String,
        /// The text.
        value: String,
    },
    /// The text is no value of the option.
    #[error("{name}={value}: {source}")]
    Value {
        /// The option.
        name: String,
        /// The text.
        value: String,
        /// What the option takes.
        source: ValueError,
    },
}

/// Why a text is no value of an option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The option is a switch.
    #[error("write on or off")]
    Switch,
    /// The option is a number.
    #[error("write a whole number, or 0 for none")]
    Number,
    /// The option is a size.
    #[error("write a size like 500M or 2T, or 0 for none")]
    Size,
    /// The option is one of a few words.
    #[error("{text:?} is none of {words}")]
    Word {
        /// The text.
        text: String,
        /// The words that the option takes.
        words: String,
    },
    /// A list is too long, or has an invalid entry.
    #[error(
        "write at most {most} entries of up to {entry_bytes} bytes, without control characters"
    )]
    List {
        /// The most entries.
        most: usize,
        /// The longest entry.
        entry_bytes: usize,
    },
    /// The option is a port.
    #[error("write a port from 0 to 65535")]
    Port,
    /// The option is the size of the file audit log.
    #[error("write a size from 32M to 64G")]
    AuditSize,
    /// An issuer has no common name, or several.
    #[error("write issuer: and one common name (CN) for each authority")]
    Issuer,
    /// An entry names no certificate.
    #[error("write SHA-256 fingerprints of 64 hex digits, or issuer:COMMON NAME")]
    Certificate,
    /// A pattern of names has a slash.
    #[error("write patterns of names without slashes, separated by commas, like *.tmp,.DS_Store")]
    Pattern,
    /// This entry is no DFS link.
    #[error("{0:?} is no link: write PATH=//SERVER/SHARE")]
    Link(String),
    /// The option is a Unix mode.
    #[error("{text:?} is not a valid mode: write octal digits {hint}")]
    Mode {
        /// The text.
        text: String,
        /// The modes that the option takes.
        hint: &'static str,
    },
    /// The option is a time of at most so many seconds.
    #[error("write seconds, up to {0}; 0 is the default")]
    Seconds(u32),
    /// The option says what follows an unanswered break.
    #[error("write downgrade, revoke or default")]
    BreakTimeout,
}
