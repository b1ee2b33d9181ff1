import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.zip.ZipFile;
import org.apache.xbean.asm9.ClassReader;
import org.apache.xbean.asm9.ClassWriter;
import org.apache.xbean.asm9.commons.ClassRemapper;
import org.apache.xbean.asm9.commons.Remapper;

/**
 * Rewrites the classes in Hadoop's client jars to use the standard ZooKeeper client. As shipped,
 * they refer to a shaded copy of it that the jars do not contain.
 *
 * hadoop.py starts it with the output directory for the rewritten classes, followed by the jars.
 */
public class Unshade extends Remapper {
    private static final String PREFIX = "org/apache/hadoop/shaded/";
    private static final List<String> RELOCATED = List.of(PREFIX + "org/apache/zookeeper", PREFIX + "org/apache/jute");

    public static void main(String[] arguments) throws Exception {
        for (String file : List.of(arguments).subList(1, arguments.length)) {
            try (var jar = new ZipFile(file)) {
                for (var entry : Collections.list(jar.entries())) {
                    if (entry.getName().endsWith(".class")) {
                        rewrite(jar.getInputStream(entry).readAllBytes(), Path.of(arguments[0], entry.getName()));
                    }
                }
            }
        }
    }

    private static void rewrite(byte[] original, Path target) throws Exception {
        if (RELOCATED.stream().anyMatch(new String(original, StandardCharsets.ISO_8859_1)::contains)) {
            var writer = new ClassWriter(0);
            new ClassReader(original).accept(new ClassRemapper(writer, new Unshade()), 0);
            Files.createDirectories(target.getParent());
            Files.write(target, writer.toByteArray());
        }
    }

    @Override
    public String map(String name) {
        return RELOCATED.stream().anyMatch(name::startsWith) ? name.substring(PREFIX.length()) : name;
    }
}
