//! Sends a pipeline whose DELETE the relay refuses, and waits for a notification: `driver URL`.

use std::future::poll_fn;
use tokio_postgres::{AsyncMessage, Error, NoTls, error::SqlState};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let url = std::env::args().nth(1).unwrap();
    let (client, mut connection) = tokio_postgres::connect(&url, NoTls).await?;
    let notes = tokio::spawn(async move {
        let mut payloads = Vec::new();
        while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
            if let AsyncMessage::Notification(note) = message.unwrap() {
                payloads.push(note.payload().to_owned());
            }
        }
        payloads
    });

    let insert = client.prepare("INSERT INTO t VALUES ($1)").await?;
    let delete = client.prepare("DELETE FROM t").await?;
    let (first, refused, last) = tokio::join!(
        client.execute(&insert, &[&1]),
        client.execute(&delete, &[]),
        client.execute(&insert, &[&2]),
    );
    assert_eq!((first?, last?), (1, 1));
    assert_eq!(refused.unwrap_err().code(), Some(&SqlState::QUERY_CANCELED));

    client.batch_execute("LISTEN news; NOTIFY news, 'hello'").await?;
    drop(client);
    assert_eq!(notes.await.unwrap(), ["hello"]);
    Ok(())
}
