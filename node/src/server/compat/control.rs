//! Serves the control service of protocol 1.
