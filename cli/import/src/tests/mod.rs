//! Tests that pass the text of a file through several modules.

mod checks;
mod databases;
mod detection;
mod headerless;
mod items;
mod records;
