# Compiles only the library of jemalloc that is linked, and with CORRAL_CACHE only once.
#
# Its build script runs `make`, which reads this file first because .cargo/config.toml names it in
# MAKEFILES. Left alone, it optimizes each source three times, in each profile.
ifeq ($(CARGO_PKG_NAME),tikv-jemalloc-sys)

linked := lib/libjemalloc_pic.a

# The folder is built once, so lists of dependencies have no use.
override CC_MM :=

# These objects only tell the names of their symbols.
%.sym.o: CPPFLAGS += -O0

ifeq ($(CORRAL_CACHE),)
override STATIC_LIBS := $(linked)
else
# `configure` has written all choices into these files.
inputs := $(shell { grep -E '^[A-Z_]*(CC|FLAGS) :=' Makefile; \
	cat VERSION include/jemalloc/internal/jemalloc_internal_defs.h; } | sha256sum | cut -c -16)
cached := $(CORRAL_CACHE)/jemalloc-$(TARGET)-$(inputs).a
override STATIC_LIBS := cache/$(notdir $(linked))

# Another build may read the cache at the same time, so the file appears by a rename.
$(STATIC_LIBS): $(shell test -e "$(cached)" || echo $(linked))
	$(if $<,install -D -m 644 $< "$(cached).$$$$" && mv "$(cached).$$$$" "$(cached)")
	install -D -m 644 "$(cached)" $@
endif

endif
