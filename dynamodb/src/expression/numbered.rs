//! Placeholders for the expressions that Starling writes itself.

use super::parser::{self, Parser};
use super::placeholders::Placeholders;
use super::{Condition, Update};
use crate::Result;
use crate::json::ObjectWriter;
use crate::value::Value;

/// Each name and each value has its position as its placeholder.
#[derive(Default)]
pub(crate) struct Numbered<'a> {
    names: Vec<&'a str>,
    values: Vec<&'a Value>,
}

impl<'a> Numbered<'a> {
    pub fn name(&mut self, name: &'a str) -> String {
        let position = self.names.iter().position(|known| *known == name).unwrap_or(self.names.len());
        if position == self.names.len() {
            self.names.push(name);
        }
        format!("#{position}")
    }

    pub fn value(&mut self, value: &'a Value) -> String {
        self.values.push(value);
        format!(":{}", self.values.len() - 1)
    }

    pub fn condition(&self, text: &str) -> Result<Condition> {
        parser::condition(Parser::new(text, &mut self.placeholders())?)
    }

    pub fn update(&self, text: &str) -> Result<Update> {
        parser::update(Parser::new(text, &mut self.placeholders())?)
    }

    pub fn write_to(&self, request: &mut ObjectWriter) {
        let mut names = ObjectWriter::default();
        self.names().for_each(|(placeholder, name)| names.value(&placeholder, &name));
        let mut values = ObjectWriter::default();
        self.values().for_each(|(placeholder, value)| values.raw(&placeholder, &value.to_json()));
        if !self.names.is_empty() {
            request.raw("ExpressionAttributeNames", &names.finish());
        }
        if !self.values.is_empty() {
            request.raw("ExpressionAttributeValues", &values.finish());
        }
    }

    fn placeholders(&self) -> Placeholders {
        Placeholders::new(
            self.names().map(|(placeholder, name)| (placeholder, name.to_owned())),
            self.values().map(|(placeholder, value)| (placeholder, value.clone())),
        )
    }

    fn names(&self) -> impl Iterator<Item = (String, &str)> {
        self.names.iter().enumerate().map(|(position, name)| (format!("#{position}"), *name))
    }

    fn values(&self) -> impl Iterator<Item = (String, &Value)> {
        self.values.iter().enumerate().map(|(position, value)| (format!(":{position}"), *value))
    }
}
