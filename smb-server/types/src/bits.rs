//! Sets of named bits, as the protocols use them.

/// Declares a set of named bits over an integer. Bits without a name are kept.
#[macro_export]
macro_rules! bits {
    ($(#[$meta:meta])* $name:ident($int:ty) { $($(#[doc = $doc:expr])* $bit:ident = $value:expr;)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $int);
        $crate::bitflags! { impl $name: $int { $($(#[doc = $doc])* const $bit = $value;)* const _ = !0; } }
        impl $name {
            /// No bit set.
            pub const NONE: Self = Self(0);
            /// The bits of `self` that are not in `other`.
            #[must_use]
            pub const fn without(self, other: Self) -> Self { Self(self.0 & !other.0) }
        }
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, concat!(stringify!($name), "({:#x})"), self.0)
            }
        }
    };
}
