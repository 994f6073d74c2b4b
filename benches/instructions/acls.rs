//! `produce-1k` by a client that one of 10,000 ACLs allows to write.

use super::{Machine, TOPIC, bench, requests};
use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::wire::{
    AclCreation, CreateAclsRequest, CreateAclsResponse, ErrorCode, decode_response, encode_request,
};

const ACLS: usize = 10_000;
const CREATE_ACLS: i16 = 3;

pub fn produce() {
    let settings = [
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        // Lets a client that is no super user create the topic and the ACLs.
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let mut machine = Machine::start(&std::env::temp_dir(), 1, &settings);
    let socket = machine.connect();
    requests::created(&machine.ask(socket, &requests::create_topic(TOPIC, 1, &[])));

    let others = (1..ACLS).map(|number| format!("User:{number}"));
    let creations = others
        .chain(["User:ANONYMOUS".to_owned()])
        .map(|principal| AclCreation {
            resource_type: ResourceType::Topic.code(),
            resource_name: TOPIC[..2].into(),
            resource_pattern_type: Acl::PREFIXED,
            principal: principal.into(),
            host: Acl::WILDCARD.into(),
            operation: Operation::Write.code(),
            permission_type: Acl::ALLOW,
        });
    // Small requests leave the connection's buffers as they are in `produce-1k`.
    for creations in creations.collect::<Vec<_>>().chunks(250) {
        let request = CreateAclsRequest {
            creations: creations.to_vec(),
        };
        let frame =
            encode_request(CREATE_ACLS, 7, Some("bench"), &request).expect("a valid request");
        let answer = machine.ask(socket, &frame.bytes);
        let (_, response) = decode_response::<CreateAclsResponse<'_>>([&answer[4..]], CREATE_ACLS)
            .expect("a response");
        assert!(
            response
                .results
                .iter()
                .all(|result| result.error_code == ErrorCode::NONE)
        );
    }

    let request = requests::produce(TOPIC, 0, &requests::batch(1, 1000));
    requests::assert_produced(&machine.ask(socket, &request));
    bench(|| {
        machine.send(socket, &request);
        machine.run();
    });
}
