# Compiles only the library of jemalloc that is linked, and keeps it in CORRAL_CACHE.
#
# Its build script runs `make`, which reads this file first because .cargo/config.toml names it in
# MAKEFILES. Left alone, it optimizes each source three times, in each target directory.
ifeq ($(CARGO_PKG_NAME),tikv-jemalloc-sys)

override STATIC_LIBS := lib/libjemalloc_pic.a

# The folder is built once, so lists of dependencies have no use.
override CC_MM :=

# These objects only tell the names of their symbols.
%.sym.o: CPPFLAGS += -O0

ifneq ($(CORRAL_CACHE),)
# `configure` has written all choices into these files.
inputs := $(shell { grep -E '^[A-Z_]*(CC|FLAGS) :=' Makefile; \
	cat VERSION include/jemalloc/internal/jemalloc_internal_defs.h; } | sha256sum | cut -c -16)
cached := $(CORRAL_CACHE)/jemalloc-$(TARGET)-$(inputs).a

ifeq ($(shell install -D -m 644 "$(cached)" $(STATIC_LIBS) 2>/dev/null && echo found),found)
# A library that depends on no object is up to date.
override C_PIC_OBJS :=
else
# Another build may read the cache at the same time, so the file appears by a rename.
install_lib_static: fill_cache
fill_cache: $(STATIC_LIBS)
	install -D -m 644 $< "$(cached).$$$$" && mv "$(cached).$$$$" "$(cached)"
endif
endif

endif
