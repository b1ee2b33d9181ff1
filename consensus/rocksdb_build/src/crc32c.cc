// Lets RocksDB use the CRC instruction of x86-64 if the processor has it, which is several times as
// fast as the tables. RocksDB itself decides this at compile time, but the default CPU of QEMU lacks
// the instruction. This text follows util/crc32c.cc in its translation unit.
#ifdef __x86_64__
namespace ROCKSDB_NAMESPACE::crc32c {

__attribute__((target("sse4.2")))
static uint32_t ExtendWithInstruction(uint32_t crc, const char* data, size_t size) {
  uint64_t state = ~crc;
  for (; size >= 8; data += 8, size -= 8) {
    state = __builtin_ia32_crc32di(state, DecodeFixed64(data));
  }
  for (; size > 0; ++data, --size) {
    state = __builtin_ia32_crc32qi(state, *data);
  }
  return ~static_cast<uint32_t>(state);
}

// Runs after the initializer of `ChosenExtend`, which stands earlier in the same unit.
[[maybe_unused]] static const bool uses_instruction = [] {
  __builtin_cpu_init();
  if (!__builtin_cpu_supports("sse4.2")) {
    return false;
  }
  ChosenExtend = ExtendWithInstruction;
  return true;
}();

}  // namespace ROCKSDB_NAMESPACE::crc32c
#endif
