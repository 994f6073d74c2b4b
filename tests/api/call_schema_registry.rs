//! CallSchemaRegistry: malformed and oversized calls. `schemas_command` has its uses and its rights.

use crate::broker::{Broker, Directory};
use crate::schema_registry::LISTENER;
use millstream_formats::internal::{CallSchemaRegistryRequest, CallSchemaRegistryResponse};

#[test]
fn call_is_refused_beyond_its_limits() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER]);
    let mut client = broker.client();
    for (method, target, bytes, status) in [
        ("GET", "/schemas/types", 0, 200),
        ("G T", "/", 0, 400),
        ("GET", "/a b", 0, 400),
        ("POST", "/subjects/s", 3 << 20, 413),
    ] {
        let request = CallSchemaRegistryRequest {
            method: method.into(),
            target: target.into(),
            body: vec![b' '; bytes].into(),
        };
        let response: CallSchemaRegistryResponse = client.call(0, &request);
        assert_eq!(response.status, status, "{method} {target}");
    }
}
