//! Turns the JSON schema of a report into a section of Markdown.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize as _, Serialize};
use serde_json::{Map, Value};

use crate::output::{Kind, json_line};

/// Fields with these names need no doc comment.
const COMMON_FIELDS: [(&str, &str); 6] = [
    ("bucket", "The name of the bucket."),
    ("key", "The key."),
    ("node", "The name of the node."),
    ("id", "The id of the node."),
    ("zone", "The zone, which is a failure domain."),
    ("address", "The `host:port` of the node."),
];

pub struct Section {
    pub heading: String,
    /// The text of a section whose schema has no description.
    text: &'static str,
    schema: fn(&mut SchemaGenerator) -> Schema,
    pub examples: Vec<String>,
    has_exit_codes: bool,
}

struct Schemas {
    definitions: Map<String, Value>,
    /// What a table says in place of the fields of a type, by the type's `$ref`. Mostly a link to the section of the type.
    links: BTreeMap<String, String>,
}

impl Section {
    pub fn new(heading: &str, schema: fn(&mut SchemaGenerator) -> Schema) -> Section {
        Section { heading: heading.to_owned(), text: "", schema, examples: Vec::new(), has_exit_codes: false }
    }

    pub fn of<R: Serialize + JsonSchema>(heading: &str, example: &R) -> Section {
        Section::of_type::<R>(heading).and(example)
    }

    pub fn of_type<T: JsonSchema>(heading: &str) -> Section {
        Section::new(heading, |generator| generator.subschema_for::<T>())
    }

    pub fn of_text(heading: &str, text: &'static str) -> Section {
        Section { text, ..Section::of_type::<Value>(heading) }
    }

    pub fn and(mut self, example: &impl Serialize) -> Section {
        self.examples.push(json_line(example));
        self
    }

    pub fn with_exit_codes(self) -> Section {
        Section { has_exit_codes: true, ..self }
    }

    fn markdown(&self, schema: &Value, schemas: &Schemas) -> String {
        let text = Some(description(schema)).filter(|text| !text.is_empty()).unwrap_or_else(|| self.text.to_owned());
        let examples = (!self.examples.is_empty()).then(|| format!("```json\n{}\n```", self.examples.join("\n")));
        let (title, rows) = match schema["oneOf"].as_array() {
            Some(values) if self.has_exit_codes => {
                let code = |value: &Value| Kind::deserialize(&value["const"]).unwrap().code();
                let row = |value| format!("| {} | {} | {} |", word(value), code(value), description(value));
                ("| kind | exit code | meaning |\n| --- | --- | --- |", values.iter().map(row).collect())
            }
            Some(values) => {
                let row = |value| format!("| {} | {} |", word(value), description(value));
                ("| value | meaning |\n| --- | --- |", values.iter().map(row).collect())
            }
            None => ("| field | type | meaning |\n| --- | --- | --- |", schemas.rows(schema, "")),
        };
        let table = (!rows.is_empty()).then(|| format!("{title}\n{}", rows.join("\n")));
        let parts = [Some(format!("## {}", self.heading)), Some(text), examples, table].into_iter().flatten();
        parts.filter(|part| !part.is_empty()).map(|part| format!("\n{part}\n")).collect()
    }
}

pub fn markdown(sections: &[Section]) -> String {
    let mut generator = SchemaSettings::draft2020_12().for_serialize().into_generator();
    let roots: Vec<Value> = sections.iter().map(|section| (section.schema)(&mut generator).to_value()).collect();
    let mut links = BTreeMap::from([("#/$defs/Bytes".to_owned(), "bytes".to_owned())]);
    for (Section { heading, .. }, root) in sections.iter().zip(&roots) {
        let anchor = heading.to_lowercase().replace(' ', "-").replace([',', '/'], "");
        links.extend(root["$ref"].as_str().map(|target| (target.to_owned(), format!("[{heading}](#{anchor})"))));
    }
    let schemas = Schemas { definitions: generator.take_definitions(true), links };
    sections.iter().zip(&roots).map(|(section, root)| section.markdown(schemas.resolve(root), &schemas)).collect()
}

impl Schemas {
    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        schema["$ref"].as_str().map_or(schema, |target| &self.definitions[target.trim_start_matches("#/$defs/")])
    }

    fn link(&self, schema: &Value) -> Option<&String> {
        self.links.get(schema["$ref"].as_str()?)
    }

    /// The simple schemas that a value may match. A type with a link counts as simple.
    fn alternatives<'a>(&'a self, schema: &'a Value) -> Vec<&'a Value> {
        let schema = if self.link(schema).is_some() { schema } else { self.resolve(schema) };
        match schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
            Some(all) => all.iter().flat_map(|one| self.alternatives(one)).collect(),
            None => vec![schema],
        }
    }

    /// A row for each field of an object, followed by the rows of the fields within it.
    fn rows(&self, object: &Value, prefix: &str) -> Vec<String> {
        let mut rows = Vec::new();
        for (name, field) in object["properties"].as_object().into_iter().flatten() {
            let is_required = object["required"].as_array().is_some_and(|names| names.iter().any(|it| it == name));
            let mut types = self.types(field);
            if !is_required {
                types.retain(|name| name != "null");
                types.push("absent".to_owned());
            }
            rows.push(format!("| `{prefix}{name}` | {} | {} |", either(&types), self.meaning(name, field)));
            for one in self.alternatives(field) {
                rows.extend(self.rows(one, &format!("{prefix}{name}.")));
                for item in self.alternatives(&one["items"]) {
                    rows.extend(self.rows(item, &format!("{prefix}{name}[].")));
                }
            }
        }
        rows
    }

    fn types(&self, schema: &Value) -> Vec<String> {
        let name = |kind: &Value, one: &Value| match kind.as_str().unwrap() {
            "array" => format!("list of {}", either(&self.types(&one["items"]))),
            kind => kind.to_owned(),
        };
        let names = |one: &Value| match (self.link(one), one["enum"].as_array(), &one["type"]) {
            (Some(link), ..) => vec![link.clone()],
            _ if one.get("const").is_some() => vec![word(one)],
            (_, Some(values), _) => values
                .iter()
                .map(|value| value.as_str().map_or("null".to_owned(), |word| format!("`{word}`")))
                .collect(),
            (.., Value::Array(kinds)) => kinds.iter().map(|kind| name(kind, one)).collect(),
            (.., kind) => vec![name(kind, one)],
        };
        self.alternatives(schema).into_iter().flat_map(names).collect()
    }

    /// The doc comment of a field, and those of its values. It may be missing only if the type explains the field.
    fn meaning(&self, name: &str, field: &Value) -> String {
        let alternatives = self.alternatives(field);
        let common = COMMON_FIELDS.iter().find(|(common, _)| *common == name).map(|(_, text)| (*text).to_owned());
        let own = Some(description(field)).filter(|text| !text.is_empty()).or(common);
        let is_obvious =
            |one: &&Value| self.link(one).is_some_and(|link| link.starts_with('[')) || one["enum"].is_array();
        assert!(own.is_some() || alternatives.iter().any(is_obvious), "the field `{name}` needs a doc comment");
        let values = alternatives.iter().filter(|one| one.get("const").is_some() && one.get("description").is_some());
        let values = values.map(|value| format!("{}: {}", word(value), description(value)));
        own.into_iter().chain(values).collect::<Vec<_>>().join(" ")
    }
}

/// The doc comment in one line. The path of a page becomes a link.
fn description(schema: &Value) -> String {
    let linked =
        |word: &str| match word.split_once("docs/").and_then(|(start, rest)| Some((start, rest.split_once(".md")?))) {
            Some((start, (page, end))) => format!("{start}[{page}.md](../{page}.md){end}"),
            None => word.to_owned(),
        };
    schema["description"].as_str().unwrap_or_default().split_whitespace().map(linked).collect::<Vec<_>>().join(" ")
}

/// The only value of a schema.
fn word(schema: &Value) -> String {
    format!("`{}`", schema["const"].as_str().unwrap())
}

/// `a`, `a or b`, `a, b or c`.
fn either(names: &[String]) -> String {
    match names {
        [others @ .., last] if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => names.concat(),
    }
}
