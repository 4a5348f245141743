//! Records all panics. Otherwise they could go unnoticed, because tokio catches a panic in a task and the node keeps
//! running. No panic is allowed in a run, neither in the product nor in the simulator.

use std::sync::{Mutex, PoisonError};

static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

pub fn install_hook() {
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.lock().unwrap_or_else(PoisonError::into_inner).push(panic.to_string().replace('\n', ": "));
        previous_hook(panic);
    }));
}

pub fn recorded() -> Vec<String> {
    PANICS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}
