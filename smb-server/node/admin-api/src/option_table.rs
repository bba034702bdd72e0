//! Declares a group of options once: its values, a change of them, and their names and texts.

use crate::options::{OptionValue, Syntax, ValueError};

/// The type of an option: how help shows its values, and how their text is read.
pub(crate) struct Kind<T> {
    pub(crate) syntax: Syntax,
    pub(crate) read: fn(&str) -> Result<T, ValueError>,
}

impl<T> Kind<T> {
    /// Values that help shows by a placeholder.
    pub(crate) const fn form(form: &'static str, read: fn(&str) -> Result<T, ValueError>) -> Self {
        let syntax = Syntax::Form(form);
        Self { syntax, read }
    }

    /// One of a few words.
    pub(crate) const fn words(
        words: &'static [&'static str],
        read: fn(&str) -> Result<T, ValueError>,
    ) -> Self {
        let syntax = Syntax::Words(words);
        Self { syntax, read }
    }
}

pub(crate) const SWITCH: Kind<bool> = Kind::words(&["on", "off"], switch);
pub(crate) const NUMBER: Kind<u32> = Kind::form("NUMBER", number);
pub(crate) const SIZE: Kind<u64> = Kind::form("SIZE", size);

/// A type that an option can have.
pub(crate) trait Shown {
    fn shown(&self) -> OptionValue;
}

impl Shown for bool {
    fn shown(&self) -> OptionValue {
        OptionValue::Switch(*self)
    }
}

impl Shown for u16 {
    fn shown(&self) -> OptionValue {
        OptionValue::Number((*self).into())
    }
}

impl Shown for u32 {
    fn shown(&self) -> OptionValue {
        OptionValue::Number(*self)
    }
}

/// Bytes, in the largest unit that is exact.
impl Shown for u64 {
    fn shown(&self) -> OptionValue {
        let power = if *self == 0 {
            0
        } else {
            (self.trailing_zeros() / 10).min(4)
        };
        let unit = ["", "K", "M", "G", "T"][power as usize];
        OptionValue::Text(format!("{}{unit}", self >> (10 * power)))
    }
}

impl Shown for String {
    fn shown(&self) -> OptionValue {
        OptionValue::Text(self.clone())
    }
}

impl Shown for Vec<String> {
    fn shown(&self) -> OptionValue {
        OptionValue::List(self.clone())
    }
}

/// Each row has the help as its doc comment, a field, a name, a Rust type, a default, a [`Kind`], a
/// group and a label.
macro_rules! option_table {
    ($(#[doc = $about:literal])* $values:ident, $(#[doc = $of_change:literal])* $change:ident {
        $($(#[doc = $doc:literal])* $field:ident $name:literal: $kind:ty = $default:expr, $read:expr, $group:ident, $label:literal;)*
    }) => {
        $(#[doc = $about])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(default)]
        pub struct $values {
            $($(#[doc = $doc])* pub $field: $kind,)*
        }

        $(#[doc = $of_change])*
        #[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(default)]
        pub struct $change {
            $($(#[doc = $doc])* #[serde(skip_serializing_if = "Option::is_none")] pub $field: Option<$kind>,)*
        }

        impl Default for $values {
            fn default() -> Self {
                Self { $($field: $default.into(),)* }
            }
        }

        impl $values {
            /// The names of the options.
            pub const NAMES: &[&str] = &[$($name),*];

            /// The descriptions of the options.
            pub const INFO: &[$crate::options::OptionInfo] = &[$($crate::options::OptionInfo::new(
                $name, $read.syntax, $crate::options::OptionGroup::$group, $label, concat!($($doc),*),
            )),*];

            /// Every option with its value.
            #[must_use]
            pub fn options(&self) -> Vec<(&'static str, $crate::options::OptionValue)> {
                vec![$(($name, $crate::option_table::Shown::shown(&self.$field))),*]
            }

            /// The change that gives these values to what has the defaults.
            #[must_use]
            pub fn as_change(&self) -> $change {
                let default = Self::default();
                $change { $($field: (self.$field != default.$field).then(|| Clone::clone(&self.$field)),)* }
            }

            /// These values after a change.
            #[must_use]
            pub fn with(self, change: $change) -> Self {
                Self { $($field: change.$field.unwrap_or(self.$field),)* }
            }
        }

        impl $change {
            /// Sets one option by its name. False: there is no such option.
            ///
            /// # Errors
            /// The text is no value of the option.
            pub fn set(&mut self, name: &str, text: &str) -> Result<bool, $crate::options::OptionError> {
                let wrong = |because| $crate::options::OptionError::Value { name: name.to_owned(), value: text.to_owned(), source: because };
                match name {
                    $($name => self.$field = Some(($read.read)(text.trim()).map_err(wrong)?),)*
                    _ => return Ok(false),
                }
                Ok(true)
            }

            /// The same change with every value checked and in its one spelling: it may have come as
            /// JSON.
            ///
            /// # Errors
            /// As [`Self::set`].
            pub fn checked(&self) -> Result<Self, $crate::options::OptionError> {
                let mut checked = Self::default();
                $(if let Some(value) = &self.$field {
                    checked.set($name, &$crate::option_table::Shown::shown(value).text_for($name))?;
                })*
                Ok(checked)
            }
        }
    };
}
pub(crate) use option_table;

/// The names of two groups of options.
pub(crate) const fn joined<const N: usize>(
    first: &[&'static str],
    second: &[&'static str],
) -> [&'static str; N] {
    assert!(first.len() + second.len() == N);
    let mut all = [""; N];
    let (front, back) = all.split_at_mut(first.len());
    front.copy_from_slice(first);
    back.copy_from_slice(second);
    all
}

fn switch(text: &str) -> Result<bool, ValueError> {
    match text.trim().to_ascii_lowercase().as_str() {
        "on" | "yes" | "true" => Ok(true),
        "off" | "no" | "false" => Ok(false),
        _ => Err(ValueError::Switch),
    }
}

fn number(text: &str) -> Result<u32, ValueError> {
    let text = if text.is_empty() { "0" } else { text };
    text.parse().map_err(|_| ValueError::Number)
}

pub(crate) fn size(text: &str) -> Result<u64, ValueError> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    crate::size::parse(if text.is_empty() { "0" } else { text }).ok_or(ValueError::Size)
}

/// One of some words, in any case.
pub(crate) fn word(text: &str, words: &[&str]) -> Result<String, ValueError> {
    let known = words.iter().find(|word| word.eq_ignore_ascii_case(text));
    known
        .map(|word| (*word).to_owned())
        .ok_or_else(|| ValueError::Word {
            text: text.to_owned(),
            words: words.join(", "),
        })
}

/// A list with commas, without repetitions. Every node keeps it in memory, so its length is limited.
pub(crate) fn list(
    text: &str,
    most: usize,
    item: impl Fn(&str) -> Result<String, ValueError>,
) -> Result<Vec<String>, ValueError> {
    const ITEM_BYTES_MAX: usize = 1024;
    let mut all = Vec::new();
    for part in text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
    {
        if all.len() == most || part.len() > ITEM_BYTES_MAX || part.contains(char::is_control) {
            return Err(ValueError::List {
                most,
                entry_bytes: ITEM_BYTES_MAX,
            });
        }
        let item = item(part)?;
        if !all.contains(&item) {
            all.push(item);
        }
    }
    Ok(all)
}
