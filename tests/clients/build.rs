//! Generates the gRPC services, and collects the recipes from the docs.

use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

const PAGES: [&str; 3] = ["balance/README.md", "balance/docs/client.md", "resilience/docs/http.md"];

fn main() -> Result<(), Box<dyn Error>> {
    let order = |route| method(route, "crate::Order", "crate::Order");
    let orders = Service::builder()
        .package("shop")
        .name("Orders")
        .method(order("Get").build())
        .method(order("Place").build())
        .method(order("Track").client_streaming().server_streaming().build());
    let check = method("Check", "crate::HealthRequest", "crate::HealthResponse");
    let health = Service::builder().package("grpc.health.v1").name("Health").method(check.build());
    Builder::new().compile(&[orders.build(), health.build()]);

    let mut recipes = String::new();
    for page in PAGES.map(|page| format!("../../crates/{page}")) {
        println!("cargo::rerun-if-changed={page}");
        for block in fs::read_to_string(&page)?.replace('\r', "").split("```rust,ignore\n").skip(1) {
            let (code, _) = block.split_once("```").ok_or("a code block has no end")?;
            let name =
                code.split("fn ").nth(1).and_then(|rest| rest.split('(').next()).ok_or("no function")?;
            writeln!(recipes, "mod {name} {{ use crate::*; {code} }} pub use {name}::*;")?;
        }
    }
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("recipes.rs"), recipes)?)
}

fn method(route: &str, input: &str, output: &str) -> MethodBuilder {
    let method = Method::builder().name(route.to_lowercase()).route_name(route);
    method.input_type(input).output_type(output).codec_path("tonic_prost::ProstCodec")
}
