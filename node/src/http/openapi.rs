//! The OpenAPI document at `/v1/openapi.json`.
//!
//! `openapi.json` is written by hand. This module completes it with what can be derived:
//!
//! - An object with the field `x-like` gets all fields that it lacks from the object at that JSON pointer.
//! - The operations and schemas of the reports come from their declarations in `starling-admin`.
//! - The lists of bucket types come from their table in `starling-core`.
//! - Each path under `/types/{type}` gets that parameter, and the 404 for an unknown type.
//! - Each operation gets the refusals that follow from its permission and its request body.
//!
//! `docs/reference/openapi.json` is a copy of the complete document.

use std::sync::LazyLock;

use schemars::Schema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};
use starling_admin::access::{ChangeReport, CreatedAccessKey};
use starling_admin::catalog;
use starling_admin::declaration::{Declaration, Parameters, Topic};
use starling_core::bucket_type::Values;
use starling_core::name::BucketType;

pub static DOCUMENT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));

fn document() -> Value {
    let written: Value = serde_json::from_str(include_str!("openapi.json")).expect("a test parses this file");
    let mut document = expanded(&written, &written);
    let schemas = &mut document["components"]["schemas"];
    schemas["BucketTypeName"] = json!({ "type": "string", "enum": BucketType::ALL });
    schemas["MergedTypeName"] = json!({ "type": "string", "enum": BucketType::names(|row| row.has_entries()) });
    schemas["OrderedTypeName"] = json!({ "type": "string", "enum": BucketType::names(|row| row.has_ranges()) });
    schemas["IndexedTypeName"] = json!({ "type": "string", "enum": BucketType::names(|row| row.has_indexes()) });
    schemas["StrictTypeName"] =
        json!({ "type": "string", "enum": BucketType::names(|row| row.values == Values::Register) });
    add_reports(&mut document);
    let paths = document["paths"].as_object_mut().into_iter().flatten();
    paths.filter(|(path, _)| path.starts_with("/types/{type}")).for_each(|(_, item)| add_bucket_type(item));
    for path in ["/v1/object", "/v1/keys", "/v1/scan", "/v1/range", "/v1/feed", "/v1/locate"] {
        add_missing_bucket(&mut document["paths"][path]);
    }
    for path_items in ["/paths", "/components/pathItems"] {
        let parts = document.pointer_mut(path_items).into_iter().flat_map(fields).flat_map(fields);
        parts.filter(|part| part.get("responses").is_some()).for_each(add_refusals);
    }
    document
}

/// A part of the written document, with each `x-like` replaced.
fn expanded(part: &Value, written: &Value) -> Value {
    if let Some(items) = part.as_array() {
        return items.iter().map(|item| expanded(item, written)).collect();
    }
    let Some(own) = part.as_object() else { return part.clone() };
    let model = part["x-like"].as_str().map(|pointer| written.pointer(pointer).expect("a test follows each pointer"));
    let mut all = model.map_or_else(|| json!({}), |model| expanded(model, written));
    for (name, field) in own.iter().filter(|(name, _)| *name != "x-like") {
        all[name] = expanded(field, written);
    }
    all
}

fn add_reports(document: &mut Value) {
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    for entry in catalog() {
        let schema = (entry.schema)(&mut generator);
        document["paths"][entry.declaration.path()]["get"] = operation(&entry.declaration, &schema);
    }
    // The hand-written operations that change users, roles and tokens refer to these schemas.
    generator.subschema_for::<ChangeReport>();
    generator.subschema_for::<CreatedAccessKey>();
    for (name, schema) in generator.take_definitions(true) {
        let previous = std::mem::replace(&mut document["components"]["schemas"][&name], schema);
        debug_assert!(previous.is_null(), "openapi.json has a schema {name} too: rename one of the two");
    }
}

fn operation(declaration: &Declaration, schema: &Schema) -> Value {
    let mut responses = json!({
        "200": {
            "description": format!("As `starling {} -o json` prints it.", declaration.cli_command()),
            "content": { "application/json": { "schema": schema } },
        },
    });
    if declaration.topic == Topic::Access {
        responses["200"]["headers"]["Cache-Control"] = component("headers/NoStore");
    }
    let parameters = match declaration.parameters {
        Parameters::None => vec![],
        Parameters::Bucket => {
            ["parameters/bucket", "parameters/typeInQuery", "parameters/allow_minority"].map(component).into()
        }
        Parameters::Overview => ["parameters/overview", "parameters/allow_minority"].map(component).into(),
        Parameters::Key => {
            ["parameters/bucketInQuery", "parameters/typeInQuery", "parameters/keyInQuery"].map(component).into()
        }
    };
    if !parameters.is_empty() {
        responses["400"] = component("responses/Invalid");
    }
    json!({
        "tags": [declaration.topic],
        "summary": declaration.summary,
        "parameters": parameters,
        "x-right": declaration.right,
        "responses": responses,
    })
}

fn add_bucket_type(path_item: &mut Value) {
    let others = path_item["parameters"].as_array().cloned().unwrap_or_default();
    path_item["parameters"] = [component("parameters/type")].into_iter().chain(others).collect();
    add_missing_bucket(path_item);
}

/// A request can name a bucket type or a table that does not exist.
fn add_missing_bucket(path_item: &mut Value) {
    for responses in fields(path_item).filter_map(|part| part.get_mut("responses")?.as_object_mut()) {
        responses.entry("404").or_insert_with(|| component("responses/WrongType"));
    }
}

/// A response that the operation describes itself is kept.
fn add_refusals(operation: &mut Value) {
    let mut refusals = vec![("403", "Forbidden"), ("503", "Unavailable")];
    if operation["x-right"] == "public" {
        operation["security"] = json!([]);
    } else {
        refusals.extend([("401", "Unauthenticated"), ("429", "Throttled")]);
    }
    if operation.get("requestBody").is_some() {
        refusals.extend([("408", "TooSlow"), ("413", "TooLarge")]);
    }
    let responses = operation["responses"].as_object_mut().expect("the responses of an operation are an object");
    for (status, name) in refusals {
        responses.entry(status).or_insert_with(|| component(&format!("responses/{name}")));
    }
    responses.sort_keys();
}

fn component(path: &str) -> Value {
    json!({ "$ref": format!("#/components/{path}") })
}

fn fields(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object.as_object_mut().into_iter().flat_map(|fields| fields.values_mut())
}

#[cfg(test)]
mod tests {
    use std::{env, fs};

    use super::*;

    #[test]
    fn the_openapi_reference_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/openapi.json");
        if env::var("STARLING_UPDATE_DOCS").is_ok_and(|value| value == "1") {
            fs::write(path, &*DOCUMENT).unwrap();
        }
        assert!(fs::read_to_string(path).unwrap() == *DOCUMENT, "{path} is stale: run `make reference`");
    }
}
