//! The OpenAPI document at `/v1/openapi.json`.
//!
//! `openapi.json` is written by hand, and lacks the reports. Their operations and schemas come from their declarations in
//! `starling-admin`. `docs/reference/openapi.json` is a copy of the complete document.

use std::sync::LazyLock;

use schemars::Schema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};
use starling_admin::access::ChangeReport;
use starling_admin::catalog;
use starling_admin::declaration::{Declaration, Parameters, Topic};

pub static DOCUMENT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));

fn document() -> Value {
    let mut document: Value = serde_json::from_str(include_str!("openapi.json")).expect("a test parses this file");
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    for entry in catalog() {
        let schema = (entry.schema)(&mut generator);
        document["paths"][entry.declaration.path()]["get"] = operation(&entry.declaration, &schema);
    }
    // The hand-written operations that change users, roles and tokens refer to this schema.
    generator.subschema_for::<ChangeReport>();
    for (name, schema) in generator.take_definitions(true) {
        let previous = std::mem::replace(&mut document["components"]["schemas"][&name], schema);
        debug_assert!(previous.is_null(), "openapi.json has a schema {name} too: rename one of the two");
    }
    document
}

fn operation(declaration: &Declaration, schema: &Schema) -> Value {
    let component = |path: &str| json!({ "$ref": format!("#/components/{path}") });
    let mut responses = json!({
        "200": {
            "description": format!("As `starling {} -o json` prints it.", declaration.cli_command()),
            "content": { "application/json": { "schema": schema } },
        },
        "401": component("responses/Unauthenticated"),
        "403": component("responses/Forbidden"),
        "429": component("responses/Throttled"),
        "503": component("responses/Unavailable"),
    });
    if declaration.topic == Topic::Access {
        responses["200"]["headers"]["Cache-Control"] = component("headers/NoStore");
    }
    let parameters = match declaration.parameters {
        Parameters::None => vec![],
        Parameters::Bucket => vec![component("parameters/bucket")],
        Parameters::Key => vec![component("parameters/bucketInQuery"), component("parameters/keyInQuery")],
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
