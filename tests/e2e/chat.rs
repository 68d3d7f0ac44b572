//! A chat's incoming webhook, for tests of what an operator is told.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::until;
use parking_lot::Mutex;
use serde_json::Value;

use super::LATER;

/// A chat's incoming webhook, and the texts that it has received.
#[derive(Clone, Default)]
pub(crate) struct Chat(Arc<Mutex<Vec<String>>>);

impl Chat {
    /// `address` is one of this machine's that the controllers can reach.
    pub(crate) async fn subscribe(fleet: &Fleet, address: Ipv4Addr) -> Result<Self> {
        let listener = TcpListener::bind((address, 0))?;
        let chat = Self::default();
        let url = format!("http://{}/hooks/test", listener.local_addr()?);
        let server = chat.clone();
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| drop(server.receive(&stream)))
        });
        fleet.berth(&["notify", "add", &url]).await?;
        Ok(chat)
    }

    fn receive(&self, mut stream: &TcpStream) -> Result<()> {
        let mut reader = BufReader::new(stream);
        let mut body = Vec::new();
        for line in (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
            if let Some(length) = line.to_lowercase().strip_prefix("content-length: ") {
                body.resize(length.parse()?, 0_u8);
            }
        }
        reader.read_exact(&mut body)?;
        let message: Value = serde_json::from_slice(&body)?;
        self.0.lock().extend(message["text"].as_str().map(str::to_owned));
        Ok(stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?)
    }

    pub(crate) async fn message(&self, part: &str) -> String {
        until(&format!("the chat has `{part}`"), LATER, async || {
            let all = self.0.lock().clone();
            all.iter().find(|text| text.contains(part)).cloned().with_context(|| format!("{all:?}"))
        })
        .await
    }
}
