//! The OpenAPI document, made from the routes and the types that both sides use.

use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use crate::{
    answer::Problem,
    call::{Form, Route},
    routes::ROUTES,
};

/// The prefix of a reference to a schema.
const SCHEMAS: &str = "#/components/schemas/";

/// The document (OpenAPI 3.1).
#[must_use]
pub fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = SCHEMAS.into();
    let mut schemas = settings.into_generator();
    let problem = schemas.subschema_for::<Problem>().to_value();
    let mut paths: Map<String, Value> = Map::new();
    for route in ROUTES {
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        path[route.method] = operation(route, &problem, &mut schemas);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Holdfast admin API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "At every node's admin address. Fields are added, never renamed or removed.",
        },
        "paths": paths,
        "components": {
            "schemas": schemas.definitions(),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    })
}

fn operation(route: &Route, problem: &Value, schemas: &mut SchemaGenerator) -> Value {
    let kind = match route.form {
        Form::Json => "application/json",
        Form::Lines => "application/x-ndjson",
        Form::Text => "text/plain",
        Form::Bytes => "application/octet-stream",
    };
    let answer = route
        .answer
        // Generators refuse the schema `true`.
        .map_or_else(|| json!({}), |of| json!(of(schemas).ensure_object()));
    let mut operation = json!({
        "operationId": route.name,
        "summary": route.about,
        "responses": {
            "200": {"description": "Done", "content": {(kind): {"schema": answer}}},
            "default": {
                "description": "What was wrong and what to do",
                "content": {"application/json": {"schema": problem}},
            },
        },
    });
    if let Some(role) = route.role {
        operation["security"] = json!([{"token": []}]);
        operation["x-role"] = json!(role);
    }
    if let Some(of) = route.query {
        operation["parameters"] = parameters(of(schemas).as_value(), schemas);
    }
    if let Some(of) = route.body {
        let body = of(schemas);
        operation["requestBody"] = json!({
            "required": true,
            "content": {"application/json": {"schema": body}},
        });
    }
    operation
}

/// The fields of a query's type.
fn parameters(query: &Value, schemas: &SchemaGenerator) -> Value {
    let name = query["$ref"].as_str().and_then(|r| r.strip_prefix(SCHEMAS));
    let Some(found) = name.and_then(|name| schemas.definitions().get(name)) else {
        return json!([]);
    };
    let required = |name: &str| {
        let required = found["required"].as_array();
        required.is_some_and(|required| required.iter().any(|other| other == name))
    };
    let fields = found["properties"].as_object().into_iter().flatten();
    fields
        .map(|(name, schema)| {
            json!({"name": name, "in": "query", "required": required(name), "schema": schema})
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_has_its_types_and_fields() {
        let document = document();
        let drain = &document["paths"]["/api/v1/nodes/drain"]["post"];
        assert_eq!(drain["x-role"], "operator");
        assert_eq!(drain["operationId"], "PostNodesDrain");
        assert_eq!(
            drain["requestBody"]["content"]["application/json"]["schema"]["$ref"],
            "#/components/schemas/Drain"
        );
        let schema = &document["components"]["schemas"]["Drain"];
        assert_eq!(schema["properties"]["wait_s"]["type"], "integer");
        // What has a default may be left out.
        assert_eq!(schema["required"], json!(["id", "on"]));
        let handles = &document["paths"]["/api/v1/handles"]["get"]["parameters"];
        let names: Vec<&Value> = handles
            .as_array()
            .unwrap()
            .iter()
            .map(|p| &p["name"])
            .collect();
        assert!(names.contains(&&json!("share")), "{handles}");
    }

    #[test]
    fn every_reference_leads_somewhere() {
        let document = document();
        let text = document.to_string();
        let mut references = 0;
        for reference in text.split("\"#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap();
            let schema = &document["components"]["schemas"][name];
            assert!(schema.is_object(), "{name}");
            references += 1;
        }
        assert!(references > 100, "{references}");
        // An enum with contents: each of its variants.
        let steps = &document["components"]["schemas"]["AclStep"]["oneOf"];
        assert_eq!(steps.as_array().map(Vec::len), Some(4), "{steps}");
    }
}
