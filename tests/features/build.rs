//! Exists so that cargo also selects the features of build dependencies.

fn main() {}
