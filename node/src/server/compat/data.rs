//! Serves the data service of protocol 1.
