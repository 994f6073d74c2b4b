//! A broker in the background, as `kafka-server-start.sh -daemon` starts one: a process of its own whose
//! output goes to a file. The command ends when it serves or has failed, and says which.

use super::failure::Failure;
use millstream::server::notify::{READY, SOCKET};
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Between two looks whether the broker has ended.
const PAUSE: Duration = Duration::from_millis(50);
/// After so many looks without news a line says that it takes long.
const LOOKS: u32 = 200;
/// The permissions of other users in a file mode.
const OTHERS: u32 = 0o007;

/// Starts this command line again without `--daemon` and waits until it serves or has ended.
pub(super) fn start() -> Result<(), Failure> {
    let directory = std::env::var_os("LOG_DIR").map_or("logs".into(), PathBuf::from);
    let path = directory.join("kafkaServer.out");
    let path = std::path::absolute(&path).unwrap_or(path);
    let fault = |error: io::Error| Failure::new(format!("{}: {error}", path.display()));
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory).map_err(fault)?;
    }
    // Another broker may be writing there.
    let output = File::options()
        .create(true)
        .append(true)
        .mode(0o640)
        .open(&path);
    let output = output.map_err(fault)?;
    let metadata = output.metadata().map_err(fault)?;
    // The log has the console's token, and Kafka's script leaves the file open to all.
    if metadata.is_file() && metadata.mode() & OTHERS != 0 {
        let closed = Permissions::from_mode(metadata.mode() & !OTHERS);
        output.set_permissions(closed).map_err(fault)?;
    }
    let begins_at = metadata.len();
    let errors = output.try_clone().map_err(fault)?;
    let failed = |error: io::Error| Failure::new(format!("cannot start a process: {error}"));
    let name = format!("millstream-{}", std::process::id());
    let readiness = listen(&name).map_err(failed)?;
    let arguments = std::env::args_os().skip(1);
    let mut broker = std::env::current_exe()
        .and_then(|program| {
            Command::new(program)
                .args(arguments.filter(|it| it != "-daemon" && it != "--daemon"))
                .env(SOCKET, format!("@{name}"))
                .stdin(Stdio::null())
                .stdout(output)
                .stderr(errors)
                // Ctrl-C at this terminal is not meant for it.
                .process_group(0)
                .spawn()
        })
        .map_err(failed)?;
    if !serves(&mut broker, &readiness, &path) {
        let said = said_since(&path, begins_at).unwrap_or_default();
        let last = said.lines().last().unwrap_or("the broker has ended");
        let why = last.strip_prefix("millstream: ").unwrap_or(last);
        return Err(Failure::new(why));
    }
    println!(
        "process {} serves; it logs to {}",
        broker.id(),
        path.display()
    );
    Ok(())
}

/// Where the broker tells that it is ready, whatever it logs.
fn listen(name: &str) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    socket.set_read_timeout(Some(PAUSE))?;
    Ok(socket)
}

/// Takes the next notification, and returns whether it says that the broker serves. Others report its wait for controllers.
pub(super) fn is_told_ready(readiness: &UnixDatagram) -> bool {
    let mut message = [0; 64];
    let length = readiness.recv(&mut message);
    length.is_ok_and(|length| message[..length] == *READY)
}

/// Waits until the broker serves or has ended.
fn serves(broker: &mut Child, readiness: &UnixDatagram, path: &Path) -> bool {
    let mut looks = 0;
    loop {
        if is_told_ready(readiness) {
            return true;
        }
        if broker.try_wait().is_ok_and(|ended| ended.is_some()) {
            return false;
        }
        looks += 1;
        if looks == LOOKS {
            eprintln!(
                "process {} is starting, see {}; Ctrl-C ends only this wait for it",
                broker.id(),
                path.display()
            );
        }
    }
}

fn said_since(path: &Path, begins_at: u64) -> io::Result<String> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(begins_at))?;
    let mut said = Vec::new();
    file.read_to_end(&mut said)?;
    Ok(String::from_utf8_lossy(&said).into_owned())
}
