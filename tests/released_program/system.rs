//! Tasks and system calls on real files and sockets.

#[test]
fn released_tasks_create_a_partition_and_remove_its_segment() {
    use millstream::io::Task as _;
    use millstream::store::{Task, TaskOutcome};
    use millstream::sys::Files;
    use millstream::types::{Offset, Uuid};

    let log_dir = crate::Directory::new("tasks");
    let directory = log_dir.0.join("t-0");
    let segment = directory.join("00000000000000000000.log");
    let create = Task::CreatePartition {
        directory: directory.clone(),
        topic: Uuid([7; 16]),
    };
    assert!(matches!(create.run(&Files), TaskOutcome::Opened(Ok(_))));
    assert!(segment.exists());
    let remove = Task::RemoveSegments {
        directory,
        segments: vec![Offset(0)],
    };
    assert!(matches!(remove.run(&Files), TaskOutcome::Finished(Ok(()))));
    assert!(!segment.exists());
}

#[test]
fn connect_reaches_a_listener() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = millstream::sys::connect(listener.local_addr().unwrap()).unwrap();
    let (_, peer) = listener.accept().unwrap();
    assert_eq!(millstream::sys::local_address(&socket).unwrap(), peer);
}
