//! Log directories in `/tmp` and `/var/tmp`.

use crate::broker::{Directory, command};
use crate::command_line::Ran;
use std::fs;
use std::path::Path;
use std::process::Command;

const WARNING: &str = "where a cleaner or a reboot may remove files";

/// Runs `serve --check` on `/var/tmp/volume/data`, after these mounts in a namespace of its own.
fn check_after(mounts: &str, source: &Path) -> Ran {
    let serve = command(Path::new("/var/tmp/volume/data"), &[]);
    let script = format!("{mounts} && exec \"$@\" --check");
    let mut confined = Command::new("unshare");
    confined.args(["-rm", "sh", "-c", &script]).arg(source);
    confined.arg(serve.get_program()).args(serve.get_args());
    Ran::of(confined.output().unwrap())
}

#[test]
fn directory_in_tmp_gets_a_warning() {
    let data = format!("/tmp/millstream-never-created-{}", std::process::id());
    let ran = Ran::of(
        command(Path::new(&data), &[])
            .arg("--check")
            .output()
            .unwrap(),
    );
    assert!(ran.err.contains(WARNING), "{ran:?}");
    ran.ok();
    assert!(!Path::new(&data).exists());
}

#[machine::needs(mount_namespace)]
#[test]
fn private_tmp_is_refused_but_not_an_ordinary_one_or_a_volume_in_it() {
    let directory = Directory::new();
    let private = (directory.path()).join("systemd-private-0123-millstream.service-AbCdEf/tmp");
    fs::create_dir_all(private.join("volume")).unwrap();
    let bind = "mount --bind \"$0\" /var/tmp";

    let ran = check_after(bind, &private);
    assert!(ran.err.contains("is in a private /var/tmp"), "{ran:?}");
    assert!(!ran.err.contains(WARNING), "{ran:?}");

    let ran = check_after(
        &format!("{bind} && mount -t tmpfs tmpfs /var/tmp/volume"),
        &private,
    );
    assert!(!ran.err.contains(WARNING), "{ran:?}");
    ran.ok();

    let ran = check_after("mount -t tmpfs tmpfs /var/tmp", &private);
    assert!(ran.err.contains(WARNING), "{ran:?}");
    ran.ok();
}
