//! The memory that a value owns, which is what the [ledger](crate::memory) counts.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The allocator's smallest step between sizes.
const MIN_STEP: usize = 16;
/// A page. The untouched rest of a larger block is not resident.
const MAX_STEP: usize = 4_096;
/// The two counters of an [`Arc`].
const ARC_HEADER_BYTES: usize = 2 * size_of::<usize>();

/// The entries that a node of a [`BTreeMap`] has room for, and those that it has at least.
const NODE_ENTRIES: usize = 11;
const MIN_NODE_ENTRIES: usize = 5;
/// A node's header, and its part of the pointers in inner nodes.
const NODE_OVERHEAD_BYTES: usize = 48;

/// A value that knows the size of its allocations.
pub trait HeapSize {
    /// The bytes that it takes besides `size_of::<Self>()`, if it shares nothing. That holds for a decoded value.
    fn heap_size(&self) -> usize;
}

/// What the allocator hands out for `bytes`. It has four sizes for each power of two.
pub fn allocation_bytes(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 8).clamp(MIN_STEP, MAX_STEP);
    (bytes + step - 1) & !(step - 1)
}

/// The allocation of an [`Arc`] whose value has `bytes`.
pub fn arc_bytes(bytes: usize) -> usize {
    allocation_bytes(ARC_HEADER_BYTES + bytes)
}

/// The allocation of a [`Vec`], without what its items own.
pub fn buffer_bytes<T>(items: &Vec<T>) -> usize {
    allocation_bytes(items.capacity() * size_of::<T>())
}

/// Implements [`HeapSize`] for a struct. It names the fields that own memory and then the others, so a new field does
/// not compile until it is listed.
#[macro_export]
macro_rules! heap_size_by_fields {
    ($name:ident { $($owning:ident),+ $(; $($inline:ident),+)? }) => {
        impl $crate::heap_size::HeapSize for $name {
            fn heap_size(&self) -> usize {
                let $name { $($owning,)+ $($($inline: _,)+)? } = self;
                0 $(+ $crate::heap_size::HeapSize::heap_size($owning))+
            }
        }
    };
}

impl HeapSize for String {
    fn heap_size(&self) -> usize {
        allocation_bytes(self.capacity())
    }
}

impl HeapSize for str {
    fn heap_size(&self) -> usize {
        0
    }
}

impl HeapSize for [u8] {
    fn heap_size(&self) -> usize {
        0
    }
}

impl<T: HeapSize> HeapSize for [T] {
    fn heap_size(&self) -> usize {
        self.iter().map(T::heap_size).sum()
    }
}

impl<T: HeapSize> HeapSize for Vec<T> {
    fn heap_size(&self) -> usize {
        buffer_bytes(self) + self[..].heap_size()
    }
}

impl<T: HeapSize + ?Sized> HeapSize for Box<T> {
    fn heap_size(&self) -> usize {
        allocation_bytes(size_of_val::<T>(self)) + T::heap_size(self)
    }
}

impl<T: HeapSize + ?Sized> HeapSize for Arc<T> {
    fn heap_size(&self) -> usize {
        arc_bytes(size_of_val::<T>(self)) + T::heap_size(self)
    }
}

impl<T: HeapSize> HeapSize for Option<T> {
    fn heap_size(&self) -> usize {
        self.as_ref().map_or(0, T::heap_size)
    }
}

impl<A: HeapSize, B: HeapSize> HeapSize for (A, B) {
    fn heap_size(&self) -> usize {
        self.0.heap_size() + self.1.heap_size()
    }
}

impl<K: HeapSize, V: HeapSize> HeapSize for BTreeMap<K, V> {
    fn heap_size(&self) -> usize {
        let nodes = match self.len() {
            1..=NODE_ENTRIES => 1,
            entries => entries.div_ceil(MIN_NODE_ENTRIES),
        };
        let node_bytes = allocation_bytes(NODE_OVERHEAD_BYTES + NODE_ENTRIES * size_of::<(K, V)>());

        let entries = self.iter().map(|(k, v)| k.heap_size() + v.heap_size());
        nodes * node_bytes + entries.sum::<usize>()
    }
}
