//! What a route of the API is, and a typed request to it.

use schemars::{Schema, SchemaGenerator};
use serde::Serialize;
use serde_json::Value;

use crate::{escaped, tokens::Role};

/// How an answer is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// One JSON value.
    Json,
    /// A JSON value in each line, as they come.
    Lines,
    /// Plain text.
    Text,
    /// A file.
    Bytes,
}

/// Finds the schema of a type.
pub(crate) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// One route.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The name of its request type.
    pub name: &'static str,
    /// `get` or `post`.
    pub method: &'static str,
    /// Its path.
    pub path: &'static str,
    /// The least role of its callers; None: everyone may ask.
    pub role: Option<Role>,
    /// What the server checks and records.
    pub access: Access,
    /// What it is for.
    pub about: &'static str,
    pub(crate) query: Option<SchemaOf>,
    pub(crate) body: Option<SchemaOf>,
    pub(crate) form: Form,
    pub(crate) answer: Option<SchemaOf>,
}

/// What the server checks and records for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Needs no token, and names no share, user, client or file.
    Anyone,
    /// Reads the records.
    Viewer,
    /// Needs the role operator, and changes nothing.
    Operator,
    /// Needs the role operator, and is written to the audit log.
    Audited,
    /// Is audited, and needs a quorum.
    Decision,
}

impl Access {
    pub(crate) const fn role(self) -> Option<Role> {
        match self {
            Self::Anyone => None,
            Self::Viewer => Some(Role::Viewer),
            Self::Operator | Self::Audited | Self::Decision => Some(Role::Operator),
        }
    }
}

/// A request to one route, with its query or body.
pub trait Call {
    /// The route.
    const ROUTE: Route;
    /// The response, or one line of it.
    type Reply;

    /// The path with the query.
    fn target(&self) -> String {
        Self::ROUTE.path.to_owned()
    }

    /// The body of a POST; None for a GET.
    fn body(&self) -> Option<Value> {
        None
    }
}

/// Appends the fields of a query that are set.
pub(crate) fn target(path: &str, query: &impl Serialize) -> String {
    let (mut target, fields) = (path.to_owned(), serde_json::json!(query));
    let given = fields
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| !value.is_null());
    for (number, (name, value)) in given.enumerate() {
        let text = value.as_str().map_or_else(|| value.to_string(), escaped);
        target.extend([if number == 0 { "?" } else { "&" }, name, "=", &text]);
    }
    target
}

/// Declares the type of a request. It borrows the query of a GET, or the body of a POST.
macro_rules! request {
    ($about:literal $name:ident $method:ident [] [] $($common:tt)*) => {
        #[doc = $about]
        #[derive(Clone, Copy)]
        pub struct $name;
        impl Call for $name {
            $($common)*
            fn body(&self) -> Option<serde_json::Value> {
                (stringify!($method) == "post").then(|| serde_json::json!({}))
            }
        }
        request!(@path $name);
    };
    ($about:literal $name:ident get [$query:ty] [] $($common:tt)*) => {
        #[doc = $about]
        #[derive(Clone, Copy)]
        pub struct $name<'a>(pub &'a $query);
        impl Call for $name<'_> {
            $($common)*
            fn target(&self) -> String {
                target(Self::PATH, self.0)
            }
        }
        request!(@path $name<'_>);
    };
    ($about:literal $name:ident post [$($query:ty)?] [$body:ty] $($common:tt)*) => {
        #[doc = $about]
        #[derive(Clone, Copy)]
        pub struct $name<'a>(pub &'a $body);
        impl Call for $name<'_> {
            $($common)*
            fn body(&self) -> Option<serde_json::Value> {
                Some(serde_json::json!(self.0))
            }
        }
        request!(@path $name<'_>);
    };
    (@path $name:ty) => {
        impl $name {
            /// The path of the route.
            pub const PATH: &'static str = Self::ROUTE.path;
        }
    };
}

/// Declares a request type for each route, and the list `ROUTES`.
macro_rules! routes {
    (@schema) => { None::<SchemaOf> };
    (@schema $of:ty) => { Some(SchemaGenerator::subschema_for::<$of>) };
    (@reply) => { () };
    (@reply $of:ty) => { $of };
    ($($name:ident: $access:ident $method:ident $path:literal $about:literal
        $([query $query:ty])? $([body $body:ty])? => ($form:ident $($reply:ty)?);)*) => {
        $(request! {
            $about $name $method [$($query)?] [$($body)?]
            type Reply = routes!(@reply $($reply)?);
            const ROUTE: Route = Route {
                name: stringify!($name),
                method: stringify!($method),
                path: $path,
                role: Access::$access.role(),
                access: Access::$access,
                about: $about,
                query: routes!(@schema $($query)?),
                body: routes!(@schema $($body)?),
                form: Form::$form,
                answer: routes!(@schema $($reply)?),
            };
        })*

        /// All routes.
        pub const ROUTES: &[Route] = &[$($name::ROUTE),*];
    };
}

pub(crate) use {request, routes};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_escaped_and_leaves_out_what_is_not_set() {
        let query = serde_json::json!({"all": true, "limit": null, "name": "a&b ü"});
        assert_eq!(target("/x", &query), "/x?all=true&name=a%26b%20%C3%BC");
    }
}
