//! Makes each form once for all who want it (single flight).

use super::{EvaluationQueue, Results};
use bytes::Bytes;
use muster_query::is_long;
use muster_query::results::{Form, FormCell, FormSource};
use muster_query::subscriptions::PendingDelta;
use muster_runtime::Runtime;
use std::sync::{Arc, OnceLock};

struct ValueCell<T> {
    value: OnceLock<T>,
    /// Held while the value is made.
    turn: tokio::sync::Mutex<()>,
}

impl Results {
    /// The value of a form. `work` returns it with its heap size, and runs only if no other caller has made it or is
    /// doing so. If that caller fails or is dropped, the next waiter takes over.
    pub(crate) async fn form<R: Runtime, T: Clone + Send + Sync + 'static, E>(
        &self,
        key: (FormSource, Form),
        work: impl Future<Output = Result<(T, usize), E>>,
    ) -> Result<T, E> {
        let cell = self.cell::<R, T>(&key);
        let _turn = match cell.value.get() {
            Some(_) => None,
            None => Some(cell.turn.lock().await),
        };
        if let Some(value) = cell.value.get() {
            return Ok(value.clone());
        }

        let (value, bytes) = work.await?;
        let value = cell.value.get_or_init(|| value).clone();

        let mut forms = self.forms();
        forms.fill(R::now(), &key, bytes);
        let evicted = forms.take_evicted();
        drop(forms);

        self.note_change(evicted);
        Ok(value)
    }

    /// The value of a form, if it has been made and is still kept.
    pub(crate) fn made_form<R: Runtime, T: Clone + Send + Sync + 'static>(
        &self,
        key: &(FormSource, Form),
    ) -> Option<T> {
        let cell = self.forms().find(R::now(), key)?;
        typed::<T>(cell).value.get().cloned()
    }

    fn cell<R: Runtime, T: Send + Sync + 'static>(
        &self,
        key: &(FormSource, Form),
    ) -> Arc<ValueCell<T>> {
        let mut forms = self.forms();
        if let Some(cell) = forms.find(R::now(), key) {
            return typed(cell);
        }

        let cell = Arc::new(ValueCell {
            value: OnceLock::new(),
            turn: ().into(),
        });
        forms.begin(R::now(), key.clone(), cell.clone());
        let evicted = forms.take_evicted();
        drop(forms);

        self.note_change(evicted);
        cell
    }

    /// Encodes a view's update, once for all subscribers that have the same version. Returns it with the rows that
    /// this call has visited.
    pub(crate) async fn encode_delta<R: Runtime>(
        &self,
        delta: PendingDelta,
    ) -> (Option<Bytes>, usize) {
        let key = delta.form();
        let mut visited = 0;

        let work = async {
            visited = delta.rows();
            let threads = self.threads(EvaluationQueue::Views);
            let encoding = threads.run::<R, _>(is_long(visited), move || delta.encode());

            let bytes = encoding.await.ok().flatten().ok_or(())?;
            let length = bytes.len();
            Ok::<_, ()>((bytes, length))
        };
        let encoded = match key {
            Some(key) => self.form::<R, _, _>(key, work).await,
            None => work.await.map(|(bytes, _)| bytes),
        };
        (encoded.ok(), visited)
    }
}

fn typed<T: Send + Sync + 'static>(cell: FormCell) -> Arc<ValueCell<T>> {
    cell.downcast().expect("each form has one type of value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use muster_runtime::tokio::Tokio;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn a_form_is_made_once_and_taken_over_from_whoever_goes_away() {
        let results = Results::new::<Tokio>(usize::MAX);
        let key = || (FormSource::Offer(1), Form::Decoded);
        let made = |text| results.form::<Tokio, &str, ()>(key(), ready(Ok((text, 0))));

        let mut first = Box::pin(results.form::<Tokio, &str, ()>(key(), pending()));
        let mut second = Box::pin(made("second"));
        assert_eq!((&mut first).now_or_never(), None);
        assert_eq!((&mut second).now_or_never(), None);

        drop(first);
        assert_eq!(second.await, Ok("second"));
        assert_eq!(made("third").await, Ok("second"));
    }
}
