//! DescribeUserScramCredentials: the users whose credentials the metadata log holds.

use super::listing;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::metadata::{Image, Scram};
use crate::sorted::SortedSet;
use crate::wire::{
    DecodeError, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    ErrorCode, ScramCredentialInfo, ScramUserResult,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeUserScramCredentialsRequest<'_> = head.decode(&frame)?;
    let asked = request.users.unwrap_or_default();
    if asked.is_empty() {
        return Ok(list_all(context, head));
    }
    let (mut once, mut twice) = (SortedSet::new(), SortedSet::new());
    for user in &asked {
        if !once.insert(&*user.name) {
            twice.insert(&*user.name);
        }
    }
    let results = once
        .iter()
        .map(|user| match credentials(context.image, user) {
            _ if twice.contains(user) => refused(
                user,
                ErrorCode::DUPLICATE_RESOURCE,
                "Cannot describe SCRAM credentials for the same user twice in a single request",
            ),
            infos if infos.is_empty() => refused(
                user,
                ErrorCode::RESOURCE_NOT_FOUND,
                "Attempt to describe a user credential that does not exist",
            ),
            infos => result(user, ErrorCode::NONE, None, infos),
        });
    Ok(head.reply(&DescribeUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}

fn list_all(context: &mut Context<'_>, head: &Head) -> Progress {
    let mut all = context.image.shared_scram().snapshot().peekable();
    let users = std::iter::from_fn(move || {
        let ((user, mechanism), scram) = all.next()?;
        let mut infos = vec![info(mechanism, &scram)];
        while let Some(((_, mechanism), scram)) = all.next_if(|((other, _), _)| *other == user) {
            infos.push(info(mechanism, &scram));
        }
        Some((user, infos))
    });
    let empty = DescribeUserScramCredentialsResponse::default();
    listing::respond_from(
        context,
        head,
        empty,
        users,
        |_, listing, (user, infos), _| {
            let infos = std::mem::take(infos);
            listing.push_or_disconnect(&result(user, ErrorCode::NONE, None, infos));
        },
    )
}

fn credentials(image: &Image, user: &str) -> Vec<ScramCredentialInfo> {
    let all = image
        .shared_scram()
        .seek(|(other, _)| other.as_str() < user);
    let own = all.take_while(|((other, _), _)| other == user);
    own.map(|((_, mechanism), scram)| info(*mechanism, scram))
        .collect()
}

fn info(mechanism: i8, scram: &Scram) -> ScramCredentialInfo {
    ScramCredentialInfo {
        mechanism,
        iterations: scram.iterations,
    }
}

fn refused<'a>(user: &'a str, error: ErrorCode, why: &str) -> ScramUserResult<'a> {
    result(user, error, Some(format!("{why}: {user}")), Vec::new())
}

fn result(
    user: &str,
    error_code: ErrorCode,
    error_message: Option<String>,
    credential_infos: Vec<ScramCredentialInfo>,
) -> ScramUserResult<'_> {
    ScramUserResult {
        user: user.into(),
        error_code,
        error_message: error_message.map(Into::into),
        credential_infos,
    }
}
